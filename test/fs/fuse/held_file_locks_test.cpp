#include "fs/fuse/requests/held_file_locks.h"

#include "test/support/catch.h"

using namespace corral;

TEST_CASE("a file counts as locked until its owners have given up every byte of it") {
  Ledger ledger;
  HeldFileLocks held(ledger);
  const BlockNo file(17);
  const FileLock record{.mode = FileLockMode::read, .first = 10, .last = 19, .owner = 1};
  const FileLock flock{.kind = FileLockKind::flock, .mode = FileLockMode::write, .owner = 1};
  held.set(file, record);
  held.set(file, flock);
  CHECK(held.files() == std::vector{file});
  FileLock half = record;
  half.mode = FileLockMode::unlocked;
  half.last = 14;
  held.set(file, half);
  held.set(file, {.kind = FileLockKind::flock, .mode = FileLockMode::unlocked, .owner = 1});
  CHECK_FALSE(held.empty());
  held.set(file, {.mode = FileLockMode::unlocked, .owner = 2});
  CHECK_FALSE(held.empty());
  half.first = 15;
  half.last = 100;
  held.set(file, half);
  CHECK(held.empty());
}
