#include "fuse/ledger.h"

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fuse/saved_front.h"
#include "test/support/catch.h"

using namespace corral;

namespace {
constexpr BlockNo kLedgerFile(100);

struct LedgerWithFile {
  LedgerWithFile() {
    ledger.use(SharedTable::create("test").value());
    ledger.note_entry(kLedgerFile, 7, 2, S_IFREG);
    ledger.note_opened({.inode = kLedgerFile, .handle = 4, .flags = O_RDONLY, .formal_number = 7, .changed_at = {}});
  }
  SavedFront after_crash() const {
    Ledger successor;
    successor.use(SharedTable::open(FileDescriptor(dup(ledger.descriptor()))).value());
    return successor.read(BlockNo(1), 1);
  }
  Ledger ledger;
};
}  // namespace

TEST_CASE_METHOD(LedgerWithFile, "the ledger has what the kernel refers to") {
  const SavedFront saved = after_crash();
  REQUIRE(saved.references.size() == 1);
  CHECK(saved.references[0].formal_number == 7);
  CHECK(saved.references[0].lookups == 2);
  REQUIRE(saved.surviving_handles.size() == 1);
  CHECK(saved.surviving_handles[0].handle < saved.first_valid_handle);

  ledger.note_closed(kLedgerFile, 4);
  ledger.note_lookups(kLedgerFile, 0);
  CHECK(after_crash().references.empty());
  CHECK(after_crash().surviving_handles.empty());
}

TEST_CASE_METHOD(LedgerWithFile, "the ledger knows the owner of more ranges than it records") {
  const FileLock lock{.mode = FileLockMode::write, .first = 10, .last = 19, .owner = 3};
  ledger.note_locks(kLedgerFile, lock, std::vector{lock});
  REQUIRE(after_crash().locks.size() == 1);
  CHECK(after_crash().locks[0].lock.last == 19);
  CHECK(after_crash().surviving_handles.size() == 1);

  ledger.note_locks(kLedgerFile, lock, std::nullopt);
  CHECK_FALSE(after_crash().locks.empty());
  CHECK(after_crash().surviving_handles.empty());

  ledger.note_locks(kLedgerFile, {.mode = FileLockMode::unlocked, .last = kLastByte, .owner = 3}, std::nullopt);
  CHECK(after_crash().locks.empty());
}
