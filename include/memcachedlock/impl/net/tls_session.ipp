#include "tls_session.hpp"

#include <fmt/format.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509v3.h>

#include <algorithm>
#include <array>
#include <ctime>
#include <new>

#include "../base/failure.hpp"
#include "../base/text.hpp"
#include "memcachedlock/detail/messages/wording.hpp"
#include "memcachedlock/detail/visible.hpp"
#include "tls_context.hpp"

namespace memcachedlock::detail {

namespace {

/// An OpenSslScope that throws if OpenSSL can't be used.
struct CheckedOpenSslScope : OpenSslScope {
  CheckedOpenSslScope() {
    if (!is_usable())
      throw Failure(Failure::Kind::disconnected,
                    "OpenSSL has been shut down; stop the thread earlier");
  }
};

std::string certificate_advice(long verify_result, const std::string& name) {
  switch (verify_result) {
    case X509_V_ERR_HOSTNAME_MISMATCH:
    case X509_V_ERR_IP_ADDRESS_MISMATCH:
      return fmt::format(
          "it is not valid for the name \"{}\"; list the server under a name in its certificate's "
          "subjectAltName, or set {} to such a name{}",
          redacted_setting(name), reworded("TlsOptions::server_name"),
          malformed_setting_hint("that name", name));
    case X509_V_ERR_CERT_HAS_EXPIRED:
      return "renew it, or correct the clock of this host";
    case X509_V_ERR_CERT_NOT_YET_VALID:
      return "correct the clock of this host, or wait until it is valid";
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT:
    case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT_LOCALLY:
    case X509_V_ERR_UNABLE_TO_VERIFY_LEAF_SIGNATURE:
    case X509_V_ERR_DEPTH_ZERO_SELF_SIGNED_CERT:
    case X509_V_ERR_SELF_SIGNED_CERT_IN_CHAIN:
      return reworded(
          "its CA is unknown; set TlsOptions::ca_file to that CA's certificate, or add missing "
          "intermediates to the server's ssl_chain_cert");
    case X509_V_ERR_INVALID_PURPOSE:
      return "issue it for servers (extendedKeyUsage=serverAuth)";
    default:
      return "replace the server's certificate";
  }
}

/// Returns a format string that explains an OpenSSL reason code, or null for an unknown code.
const char* message_format_for_reason(int reason) {
  switch (reason) {
    case SSL_R_WRONG_VERSION_NUMBER:
    case SSL_R_PACKET_LENGTH_TOO_LONG:
      return "does not use TLS ({}): start memcached with -Z, or disable TLS for this client";
    case SSL_R_TLSV13_ALERT_CERTIFICATE_REQUIRED:
      return "requires a client certificate ({}): set TlsOptions::certificate_file and "
             "TlsOptions::key_file";
    case SSL_R_SSLV3_ALERT_HANDSHAKE_FAILURE:
      return "rejected the TLS handshake ({}): if it requires a client certificate, set "
             "TlsOptions::certificate_file; otherwise check its ssl_ciphers";
    case SSL_R_SSLV3_ALERT_CERTIFICATE_EXPIRED:
      return "rejected this client's TLS certificate ({}): renew it or its CA's certificate";
    case SSL_R_SSLV3_ALERT_UNSUPPORTED_CERTIFICATE:
      return "rejected this client's TLS certificate ({}): issue it for clients "
             "(extendedKeyUsage=clientAuth)";
    case SSL_R_TLSV1_ALERT_UNKNOWN_CA:
    case SSL_R_SSLV3_ALERT_BAD_CERTIFICATE:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_REVOKED:
    case SSL_R_SSLV3_ALERT_CERTIFICATE_UNKNOWN:
      return "rejected this client's TLS certificate ({}): set TlsOptions::certificate_file to a "
             "valid certificate from a CA that the server trusts";
    case SSL_R_TLSV1_ALERT_PROTOCOL_VERSION:
    case SSL_R_UNSUPPORTED_PROTOCOL:
      return "supports only an old TLS version ({}): enable TLS 1.2 or later on the server";
    default:
      return nullptr;
  }
}

std::optional<std::chrono::sys_seconds> expiry_of(const X509* certificate) {
  std::tm not_after{};
  if (certificate == nullptr || ASN1_TIME_to_tm(X509_get0_notAfter(certificate), &not_after) != 1)
    return std::nullopt;
  using namespace std::chrono;
  const sys_days date = year(not_after.tm_year + 1900) / (not_after.tm_mon + 1) / not_after.tm_mday;
  return date + hours(not_after.tm_hour) + minutes(not_after.tm_min) + seconds(not_after.tm_sec);
}

std::string subject_of(const X509* certificate) {
  std::array<char, 200> text{};
  X509_NAME_oneline(X509_get_subject_name(certificate), text.data(), text.size());
  return escape_invisible(text.data());
}

/// A verification callback that records the subject of a rejected CA certificate, because OpenSSL
/// does not remember which certificate of a chain failed. It never changes the result.
int record_rejected_ca(int is_valid, X509_STORE_CTX* store_context) {
  const X509* const certificate = X509_STORE_CTX_get_current_cert(store_context);
  if (is_valid == 0 && certificate != nullptr &&
      X509_STORE_CTX_get_error_depth(store_context) > 0) {
    const auto* const ssl = static_cast<SSL*>(
        X509_STORE_CTX_get_ex_data(store_context, SSL_get_ex_data_X509_STORE_CTX_idx()));
    *static_cast<std::string*>(SSL_get_ex_data(ssl, 0)) =
        text_or_out_of_memory([&] { return subject_of(certificate); });
  }
  return is_valid;
}

/// Records the expiration times of the certificates in `chain`, starting at index `first_index`.
void add_ca_expiry_times(const STACK_OF(X509) * chain, int first_index, CertificateExpiry& expiry) {
  for (int index = first_index; index < sk_X509_num(chain); ++index) {
    const X509* const certificate = sk_X509_value(chain, index);
    const auto not_after = expiry_of(certificate);
    if (!not_after) continue;
    auto& earliest_expiry =
        expiry.authorities.try_emplace(subject_of(certificate), *not_after).first->second;
    earliest_expiry = std::min(earliest_expiry, *not_after);
  }
}

}  // namespace

void TlsSession::FreeSsl::operator()(SSL* ssl) const noexcept {
  if (const OpenSslScope openssl_scope; openssl_scope.is_usable()) SSL_free(ssl);
}

TlsSession::TlsSession(const TlsOptions& tls) : server_name_(tls.server_name) {
  const CheckedOpenSslScope openssl_scope;
  ssl_.reset(SSL_new(tls_context(tls, openssl_scope).get()));
  SSL* const ssl = ssl_.get();
  if (ssl == nullptr) throw std::bad_alloc();
  SSL_set_bio(ssl, BIO_new(BIO_s_mem()), BIO_new(BIO_s_mem()));
  if (SSL_get_rbio(ssl) == nullptr || SSL_get_wbio(ssl) == nullptr) throw std::bad_alloc();
  SSL_set_connect_state(ssl);
  SSL_set_ex_data(ssl, 0, &rejected_ca_subject_);
  SSL_set_verify(ssl, SSL_VERIFY_PEER, &record_rejected_ca);
  SSL_set_hostflags(ssl, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
  const std::string address =
      server_name_.substr(0, server_name_.find('%'));  // Strip the IPv6 scope id, if any.
  if (X509_VERIFY_PARAM_set1_ip_asc(SSL_get0_param(ssl), address.c_str()) == 1) return;
  std::string name =
      server_name_.ends_with('.') ? server_name_.substr(0, server_name_.size() - 1) : server_name_;
  // With an empty name, or one that begins with a dot, OpenSSL would accept other names too.
  if (name.empty() || name.front() == '.' ||
      X509_VERIFY_PARAM_set1_host(SSL_get0_param(ssl), name.c_str(), 0) != 1 ||
      SSL_ctrl(ssl, SSL_CTRL_SET_TLSEXT_HOSTNAME, TLSEXT_NAMETYPE_host_name, name.data()) != 1) {
    throw Failure(Failure::Kind::misconfigured,
                  fmt::format("cannot be verified under the name \"{}\": set {} to another name",
                              redacted_setting(server_name_), reworded("TlsOptions::server_name")));
  }
}

void TlsSession::throw_tls_failure() const {
  if (const long verify_result = SSL_get_verify_result(ssl_.get()); verify_result != X509_V_OK) {
    throw Failure(
        Failure::Kind::misconfigured,
        fmt::format("has a TLS certificate {} was rejected ({}): {}",
                    rejected_ca_subject_.empty() ? "that" : "whose CA " + rejected_ca_subject_,
                    X509_verify_cert_error_string(verify_result),
                    certificate_advice(verify_result, server_name_)));
  }
  if (const char* const message_format =
          message_format_for_reason(ERR_GET_REASON(ERR_peek_error())))
    throw Failure(Failure::Kind::misconfigured,
                  fmt::format(fmt::runtime(reworded(message_format)), OpenSslScope::reason()));
  throw Failure(Failure::Kind::disconnected,
                fmt::format("TLS failed ({}); see memcached's log", OpenSslScope::reason()));
}

bool TlsSession::decrypt(std::string_view bytes, std::string& text) {
  const CheckedOpenSslScope openssl_scope;
  SSL* const ssl = ssl_.get();
  const int size = static_cast<int>(bytes.size());
  if (size > 0 && BIO_write(SSL_get_rbio(ssl), bytes.data(), size) != size) throw std::bad_alloc();
  std::array<char, 16'384>
      plaintext_buffer;  // NOLINT(*-member-init): only what was written is read
  int count = 0;
  while ((count = SSL_read(ssl, plaintext_buffer.data(), plaintext_buffer.size())) > 0)
    text.append(plaintext_buffer.data(), static_cast<std::size_t>(count));
  const int ssl_error = SSL_get_error(ssl, count);
  if (ssl_error != SSL_ERROR_WANT_READ && ssl_error != SSL_ERROR_ZERO_RETURN) throw_tls_failure();
  if (!is_established_ && SSL_is_init_finished(ssl) == 1) {
    // If this host's OpenSSL configuration allows anonymous ciphers, a handshake can succeed
    // without any certificate. Reject such a session, because the server has not been verified.
    if (SSL_get0_verified_chain(ssl) == nullptr) {
      throw Failure(
          Failure::Kind::misconfigured,
          "presented no TLS certificate: remove the anonymous ciphers from its ssl_ciphers");
    }
    is_established_ = true;
  }
  return ssl_error == SSL_ERROR_WANT_READ;
}

void TlsSession::encrypt(std::string_view text) {
  const CheckedOpenSslScope openssl_scope;
  const int size = static_cast<int>(text.size());
  if (size > 0 && SSL_write(ssl_.get(), text.data(), size) != size) throw_tls_failure();
}

std::string TlsSession::take_output() {
  const CheckedOpenSslScope openssl_scope;
  BIO* const output_bio = SSL_get_wbio(ssl_.get());
  std::string bytes(BIO_ctrl_pending(output_bio), '\0');
  if (!bytes.empty()) BIO_read(output_bio, bytes.data(), static_cast<int>(bytes.size()));
  return bytes;
}

bool TlsSession::has_current_files(const TlsOptions& tls) const {
  const CheckedOpenSslScope openssl_scope;
  return SSL_get_SSL_CTX(ssl_.get()) == tls_context(tls, openssl_scope).get();
}

CertificateExpiry TlsSession::certificate_expiry() const {
  const CheckedOpenSslScope openssl_scope;
  const auto* const chain = SSL_get0_verified_chain(ssl_.get());
  CertificateExpiry expiry{
      expiry_of(sk_X509_value(chain, 0)), expiry_of(SSL_get_certificate(ssl_.get())), {}};
  add_ca_expiry_times(chain, 1, expiry);
  // Some issuers of the client certificate may be only in the CA file, so let OpenSSL build the
  // client's full chain before reading it.
  SSL_build_cert_chain(ssl_.get(),
                       SSL_BUILD_CHAIN_FLAG_UNTRUSTED | SSL_BUILD_CHAIN_FLAG_IGNORE_ERROR);
  STACK_OF(X509)* client_chain = nullptr;
  SSL_get0_chain_certs(ssl_.get(), &client_chain);
  add_ca_expiry_times(client_chain, 0, expiry);
  return expiry;
}

std::optional<TlsOptions> tls_options_for(const ServerAddress& server,
                                          const ClientOptions& options) {
  std::optional<TlsOptions> tls = server.is_unix_socket() ? std::nullopt : options.tls;
  if (tls && tls->server_name.empty()) tls->server_name = server.host;
  return tls;
}

}  // namespace memcachedlock::detail
