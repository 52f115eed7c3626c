#include "base/memory/shared_table.h"

#include <csignal>
#include <map>

#include <sys/wait.h>
#include <unistd.h>

#include "base/random.h"
#include "test/support/catch.h"
#include "test/support/environment.h"

using namespace corral;

namespace {
using Records = std::map<SharedTable::Key, SharedTable::Value>;

Records records_of_successor(const SharedTable& table) {
  Records found;
  SharedTable::open(FileDescriptor(dup(table.descriptor()))).value().for_each([&](const auto& key, const auto& value) {
    CHECK(found.emplace(key, value).second);
  });
  return found;
}
}  // namespace

TEST_CASE("a successor finds the records of a shared table") {
  const std::uint64_t seed = test::run_seed();
  INFO("CORRAL_SEED=" << seed);
  Random random(seed);
  SharedTable table = SharedTable::create("test").value();
  Records model;
  for (int step = 0; step < 20'000; ++step) {
    const SharedTable::Key key{1, random.between(0, 5000)};
    if (random.chance(1, 3)) {
      table.erase(key);
      model.erase(key);
    } else {
      table.put(key, model[key] = {random.next(), random.next()});
    }
  }
  CHECK(records_of_successor(table) == model);
}

TEST_CASE("a writer that is killed leaves every record whole") {
  constexpr std::uint64_t kKeys = 8;
  for (int round = 0; round < 50; ++round) {
    SharedTable table = SharedTable::create("test").value();
    for (std::uint64_t key = 1; key <= kKeys; ++key)
      table.put({key}, {});
    const pid_t writer = fork();
    REQUIRE(writer >= 0);
    if (writer == 0) {
      // SIGALRM ends the process at whichever instruction it has reached.
      ualarm(100 + static_cast<useconds_t>(round), 0);
      for (std::uint64_t count = 0;; ++count)
        table.put({1 + count % kKeys}, {count, count, count, count, count, count});
    }
    REQUIRE(waitpid(writer, nullptr, 0) == writer);
    const Records found = records_of_successor(table);
    CHECK(found.size() == kKeys);
    for (const auto& [key, value] : found)
      CHECK(std::ranges::count(value, value[0]) == 6);
  }
}
