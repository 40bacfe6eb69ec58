// A class of a library that is built without RTTI, as RocksDB and LLVM are.
#pragma once

struct Batch {
  Batch() = default;
  Batch(const Batch&) = default;
  Batch& operator=(const Batch&) = default;
  virtual ~Batch();
};

struct IndexedBatch : Batch {
  ~IndexedBatch() override;
};
