#include "base/disk/host_share_locks.h"

#include <fcntl.h>

#include "test/support/catch.h"
#include "test/support/must.h"
#include "test/support/temporary_file.h"

using namespace corral;
using namespace corral::test;

TEST_CASE("processes of a host see under which key others write, until these have ended") {
  const TemporaryFile file;
  const auto open_file = [&file]() -> Result<FileDescriptor> {
    return FileDescriptor(open(file.path().c_str(), O_RDWR));
  };
  constexpr ReservationKey kKey(0x7123456789ABCD01);
  HostShareLocks one(open_file);
  auto two = std::make_unique<HostShareLocks>(open_file);
  CHECK_FALSE(must(one.key_of_others()));
  CHECK(must(one.enter()));
  CHECK_FALSE(must(two->enter()));
  must(one.write_under(kKey));
  one.leave();
  CHECK(must(two->enter()));
  CHECK(must(two->key_of_others()) == kKey);
  CHECK_FALSE(must(one.key_of_others()));
  must(two->write_under(kKey));
  CHECK(must(one.key_of_others()) == kKey);
  // Another key takes the first one's place.
  must(one.write_under(ReservationKey(17)));
  CHECK(must(two->key_of_others()) == ReservationKey(17));
  must(one.write_under({}));
  CHECK_FALSE(must(two->key_of_others()));
  CHECK_FALSE(must(one.enter()));
  two.reset();
  CHECK_FALSE(must(one.key_of_others()));
  CHECK(must(one.enter()));
}
