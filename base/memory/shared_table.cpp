#include "base/memory/shared_table.h"

#include <algorithm>
#include <atomic>
#include <numeric>

namespace corral {

namespace {
constexpr std::size_t kFirstTableWords = std::size_t{1} << 13;
/// The word before the records is set when a record could not be stored.
constexpr std::size_t kOverflowWord = 0;

/// No store is moved across this one. Another process reads only after this one has died, so the CPU needs no fence.
void store_in_order(std::uint64_t& word, std::uint64_t value) {
  std::atomic_signal_fence(std::memory_order_seq_cst);
  std::atomic_ref(word).store(value, std::memory_order_relaxed);
  std::atomic_signal_fence(std::memory_order_seq_cst);
}
}  // namespace

std::size_t SharedTable::Hash::operator()(const Key& key) const {
  return std::accumulate(key.begin(), key.end(), std::uint64_t{0},
                         [](std::uint64_t hash, std::uint64_t word) { return (hash + word) * 0x9E3779B97F4A7C15U; });
}

Result<SharedTable> SharedTable::create(const char* name) {
  TRY(SharedMemory memory, SharedMemory::create(name, kFirstTableWords));
  return SharedTable(std::move(memory));
}

Result<SharedTable> SharedTable::open(FileDescriptor file) {
  TRY(SharedMemory memory, SharedMemory::open(std::move(file)));
  if (memory.words()[kOverflowWord] != 0) return fail(ENOMEM, "the earlier process had no memory for its records");
  return SharedTable(std::move(memory));
}

SharedTable::SharedTable(SharedMemory memory) : memory_(std::move(memory)) {
  const std::span<Record> all = records();
  // A writer that died while it replaced a record has left both versions. Either will do.
  for (std::size_t index = all.size(); index-- > 0;)
    if (all[index].key[0] == 0 || !indexes_.emplace(all[index].key, index).second) release(index);
}

std::span<SharedTable::Record> SharedTable::records() const {
  const std::span<std::uint64_t> words = memory_.words().subspan(kOverflowWord + 1);
  return {reinterpret_cast<Record*>(words.data()), words.size_bytes() / sizeof(Record)};
}

bool SharedTable::grow() {
  const std::size_t before = records().size();
  if (!memory_.grow(2 * memory_.words().size())) return false;
  for (std::size_t index = records().size(); index-- > before;)
    free_.push_back(index);
  return true;
}

void SharedTable::release(std::size_t index) {
  store_in_order(records()[index].key[0], 0);
  free_.push_back(index);
}

void SharedTable::put(const Key& key, const Value& value) {
  if (free_.empty() && !grow()) return store_in_order(memory_.words()[kOverflowWord], 1);
  const std::size_t index = free_.back();
  free_.pop_back();
  Record& record = records()[index];
  std::copy(key.begin() + 1, key.end(), record.key.begin() + 1);
  record.value = value;
  store_in_order(record.key[0], key[0]);
  if (const auto [place, is_new] = indexes_.try_emplace(key, index); !is_new)
    release(std::exchange(place->second, index));
}

void SharedTable::erase(const Key& key) {
  if (const auto found = indexes_.extract(key)) release(found.mapped());
}

std::optional<SharedTable::Value> SharedTable::find(const Key& key) const {
  const auto found = indexes_.find(key);
  return found != indexes_.end() ? std::optional(records()[found->second].value) : std::nullopt;
}

void SharedTable::for_each(const std::function<void(const Key&, const Value&)>& visit) const {
  for (const Record& record : records())
    if (record.key[0] != 0) visit(record.key, record.value);
}

}  // namespace corral
