#include "batch.hpp"

Batch::~Batch() = default;
IndexedBatch::~IndexedBatch() = default;
