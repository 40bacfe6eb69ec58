// The datagrams that notify a waiter that it holds the lock, and a holder that a client waits.
#include "wire/notification.hpp"

#include <gtest/gtest.h>

#include <string>

namespace memcachedlock::detail {
namespace {

const std::string process = "0123456789abcdef0123456789abcdef";

GrantNotice some() {
  return {.record = "mcl2 0 *" + process + ".0:x:1000:0:0:1:-:-@h:1:1",
          .cas = 7,
          .metadata_id = 8,
          .metadata_cas = 9,
          .is_only_entry = false};
}

TEST(GrantMessages, AreReadAsTheyWereWritten) {
  const std::string text = GrantMessage::encode(process + ".0", some());
  EXPECT_EQ(text, "mcl-grant1 " + process + ".0 8 9 7 others " + some().record);
  const auto message = GrantMessage::decode(text, process);
  ASSERT_TRUE(message);
  EXPECT_EQ(message->acquisition_id, process + ".0");
  EXPECT_EQ(message->grant.cas, 7U);
  EXPECT_EQ(message->grant.metadata_id, 8U);
  EXPECT_EQ(message->grant.metadata_cas, 9U);
  EXPECT_FALSE(message->grant.is_only_entry);
  EXPECT_TRUE(message->grant.by_datagram);
  EXPECT_EQ(message->grant.record, some().record);
}

TEST(NeighborMessages, AreReadAsTheyWereWrittenAndRevealNoId) {
  const EntrySecrets secrets(process + ".0");
  EXPECT_NE(secrets.name, secrets.proof);
  EXPECT_NE(secrets.proof, EntrySecrets(process + ".1").proof);
  const std::string introduction = IntroductionMessage{secrets.name, "7f000001.5000"}.encode();
  EXPECT_EQ(introduction, "mcl-behind1 " + secrets.name + " 7f000001.5000");
  EXPECT_EQ(IntroductionMessage::decode(introduction).value_or(IntroductionMessage{}).encode(),
            introduction);
  for (const char* const end : {" leaving", " finished 0", " finished 17"}) {
    const std::string departure = "mcl-ahead1 " + secrets.proof + end;
    EXPECT_EQ(DepartureMessage::decode(departure).value_or(DepartureMessage{}).encode(), departure);
    EXPECT_EQ((introduction + departure).find(process), std::string::npos);
  }
}

TEST(NeighborMessages, CannotStandInForOtherNotifications) {
  for (const char* const end : {"", " finished", " finished x", " finished 1 2", " done 1"})
    EXPECT_FALSE(DepartureMessage::decode("mcl-ahead1 " + process + end)) << end;
  EXPECT_FALSE(DepartureMessage::decode("mcl-ahead1 " + process + ".0 finished 1"));
  EXPECT_FALSE(DepartureMessage::decode("mcl-next1 " + process + " leaving"));
  EXPECT_FALSE(IntroductionMessage::decode("mcl-behind1 short 7f000001.5000"));
}

TEST(GrantMessages, OfOthersAreNotRead) {
  const std::string good = GrantMessage::encode(process + ".0", some());
  for (std::size_t at = 0; at < std::string("mcl-grant1 ").size() + process.size(); ++at) {
    std::string other = good;
    other[at] = other[at] == 'f' ? 'e' : 'f';
    EXPECT_FALSE(GrantMessage::decode(other, process)) << other;
    EXPECT_FALSE(GrantMessage::decode(good.substr(0, at), process));
  }
  EXPECT_FALSE(GrantMessage::decode(good + std::string(GrantMessage::max_size, ' '), process));
  EXPECT_FALSE(GrantMessage::decode("mcl-grant1 " + process + ".0 8 9 x alone mcl2 0", process));
  EXPECT_FALSE(GrantMessage::decode("mcl-grant1 " + process + ".0 8 9 7 whole mcl2 0", process));
}

TEST(QueueMessages, AreReadByTheirReceiverAlone) {
  const std::string text = WaiterArrivedMessage::encode(process + ".0");
  EXPECT_EQ(text, "mcl-queue1 " + process + ".0");
  EXPECT_EQ(WaiterArrivedMessage::decode(text, process), process + ".0");
  for (std::size_t at = 0; at < text.size() - 2; ++at) {
    std::string other = text;
    other[at] = other[at] == 'f' ? 'e' : 'f';
    EXPECT_FALSE(WaiterArrivedMessage::decode(other, process)) << other;
    EXPECT_FALSE(WaiterArrivedMessage::decode(text.substr(0, at), process));
  }
  EXPECT_FALSE(WaiterArrivedMessage::decode(GrantMessage::encode(process + ".0", some()), process));
  EXPECT_FALSE(GrantMessage::decode(text, process));
}

TEST(ReleaseHint, IsAcceptedOnlyIntactAndIsNoOtherMessage) {
  const std::string id = process + ".0";
  const std::string text = ReleaseHintMessage::encode(id);
  EXPECT_EQ(text, "mcl-next1 " + id);
  EXPECT_EQ(ReleaseHintMessage::decode(text, process), id);
  EXPECT_FALSE(GrantMessage::decode(text, process));
  EXPECT_FALSE(WaiterArrivedMessage::decode(text, process));
  for (std::size_t index = 0; index < text.find('.'); ++index) {
    EXPECT_FALSE(ReleaseHintMessage::decode(std::string(text).replace(index, 1, "?"), process));
    EXPECT_FALSE(ReleaseHintMessage::decode(text.substr(0, index), process));
  }
}

}  // namespace
}  // namespace memcachedlock::detail
