/// A table of fixed-size records in shared memory. Its writer may be killed at any instruction: the next process then
/// finds each record as it was before the change or after it. A change costs no system call. One thread uses it.
#pragma once

#include <array>
#include <cstdint>
#include <functional>
#include <optional>
#include <unordered_map>
#include <vector>

#include "base/memory/shared_memory.h"

namespace corral {

class SharedTable {
 public:
  /// The first word is never 0.
  using Key = std::array<std::uint64_t, 4>;
  using Value = std::array<std::uint64_t, 6>;

  static Result<SharedTable> create(const char* name);
  /// Fails if the earlier writer could not store a record.
  static Result<SharedTable> open(FileDescriptor file);
  int descriptor() const { return memory_.descriptor(); }

  void put(const Key& key, const Value& value);
  void erase(const Key& key);
  std::optional<Value> find(const Key& key) const;
  /// `visit` must not change the table.
  void for_each(const std::function<void(const Key&, const Value&)>& visit) const;

 private:
  struct Record {
    Key key;  ///< a record whose first word is 0 is free
    Value value;
  };
  struct Hash {
    std::size_t operator()(const Key& key) const;
  };
  explicit SharedTable(SharedMemory memory);
  std::span<Record> records() const;
  bool grow();
  void release(std::size_t index);

  SharedMemory memory_;
  std::unordered_map<Key, std::size_t, Hash> indexes_;
  std::vector<std::size_t> free_;
};

}  // namespace corral
