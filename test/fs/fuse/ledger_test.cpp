#include "fs/fuse/state/ledger.h"

#include <algorithm>

#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#include "fs/fuse/state/saved_front.h"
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

TEST_CASE_METHOD(LedgerWithFile, "a lasting lease stays in the ledger until a successor has noted it again") {
  ledger.note_lasting_lease(BlockNo(1), "kept", kLedgerFile);
  ledger.drop_leases(ledger.note_lasting_lease(BlockNo(1), "ended", kLedgerFile));
  Ledger successor;
  successor.use(SharedTable::open(FileDescriptor(dup(ledger.descriptor()))).value());
  REQUIRE(after_crash().leases.size() == 1);
  successor.note_lasting_lease(BlockNo(1), "kept", kLedgerFile);
  CHECK(after_crash().leases.size() == 2);
  successor.drop_inherited_leases();
  const SavedFront saved = after_crash();
  REQUIRE(saved.leases.size() == 1);
  CHECK(saved.leases[0].name == "kept");
  CHECK(saved.leases[0].threads.empty());
  CHECK(saved.leases[0].until != Time::max());
}

TEST_CASE_METHOD(LedgerWithFile, "the ledger has the leases that may not have started") {
  const std::string name = std::string(254, 'n') + "!";
  ledger.note_lease(7, BlockNo(1), name, kLedgerFile);
  ledger.note_lease(7, BlockNo(2), "renamed", kLedgerFile);
  ledger.note_lease(8, BlockNo(1), "absent", BlockNo(0));
  SavedFront saved = after_crash();
  std::ranges::sort(saved.leases, {}, &SavedFront::Lease::name);
  REQUIRE(saved.leases.size() == 3);
  CHECK(saved.leases[0].inode == BlockNo(0));
  CHECK(saved.leases[0].threads == std::vector<std::uint32_t>{8});
  CHECK(saved.leases[1].name == name);
  CHECK(saved.leases[2].name == "renamed");
  CHECK(saved.leases[2].directory == BlockNo(2));

  Ledger successor;
  successor.use(SharedTable::open(FileDescriptor(dup(ledger.descriptor()))).value());
  successor.drop_leases(7);
  REQUIRE(after_crash().leases.size() == 1);
  CHECK(after_crash().leases[0].name == "absent");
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

TEST_CASE_METHOD(LedgerWithFile, "a successor knows the calls that had not returned, until its predecessor exits") {
  const auto open_again = [this] {
    Ledger successor;
    successor.use(SharedTable::open(FileDescriptor(dup(ledger.descriptor()))).value());
    return successor;
  };
  constexpr BlockNo kReturned(101);
  for (const BlockNo inode : {kLedgerFile, kLedgerFile, kReturned})
    ledger.note_call(inode, true);
  ledger.note_call(kLedgerFile, false);
  ledger.note_call(kReturned, false);

  Ledger successor = open_again();
  successor.note_call(kLedgerFile, true);
  successor.note_call(kLedgerFile, false);
  CHECK(open_again().had_call(kLedgerFile));
  CHECK_FALSE(successor.had_call(kReturned));
  successor.drop_inherited_calls();
  CHECK_FALSE(successor.had_call(kLedgerFile));
  CHECK_FALSE(open_again().had_call(kLedgerFile));
}
