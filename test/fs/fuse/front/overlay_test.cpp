// A mount as an overlayfs layer, as container runtimes use it, while another node works in the same directories.
#include <sys/mount.h>
#include <sys/stat.h>

#include "test/fs/fuse/front/mount_pair.h"
#include "test/fs/fuse/front/users.h"
#include "test/support/catch.h"

using namespace corral::test;

namespace {

/// An overlayfs that is unmounted at the end, whatever happens.
class Overlay {
 public:
  Overlay(std::string place, const std::string& layers) : place_(std::move(place)) {
    must_call(::mkdir(place_.c_str(), 0755), "mkdir " + place_);
    must_call(::mount("overlay", place_.c_str(), "overlay", 0, layers.c_str()), "mounting an overlay: " + layers);
  }
  Overlay(const Overlay&) = delete;
  Overlay& operator=(const Overlay&) = delete;
  ~Overlay() {
    ::umount(place_.c_str());
    ::rmdir(place_.c_str());
  }
  const std::string& place() const { return place_; }

 private:
  std::string place_;
};

void make_directories(const std::string& below, const std::vector<std::string>& names) {
  for (const std::string& name : names)
    must_call(::mkdir((below + name).c_str(), 0755), "mkdir " + below + name);
}

/// Checks repeatedly what both mounts see, while the second changes the directories that hold the first one's layers.
void look_while_others_change(const std::string& merged, const std::string& other) {
  for (int round = 0; round < 20; ++round) {
    const std::string number = std::to_string(round);
    expect(contents(merged + "/sub/old") == "old", "the lower layer's file");
    attributes(merged + "/sub");
    write_at(open_file(merged + "/sub/new" + number, O_WRONLY | O_CREAT).get(), 0, number, "a new file");
    write_at(open_file(other + "/lower/sub/theirs" + number, O_WRONLY | O_CREAT).get(), 0, "theirs", "another's file");
    write_at(open_file(other + "/upper/aside" + number, O_WRONLY | O_CREAT).get(), 0, "theirs", "another's file");
    expect(contents(merged + "/sub/new" + number) == number, "a file of the upper layer");
    expect(contents(merged + "/sub/old") == "old", "the lower layer's file, later");
  }
}

}  // namespace

TEST_CASE("overlayfs finds its layers' files while another node changes the folders", "[front]") {
  NEED_MOUNTS();
  const MountUser user = [](const Mounts& mounts) {
    make_directories(mounts[0], {"/lower", "/lower/sub", "/upper", "/work"});
    write_at(open_file(mounts[0] + "/lower/sub/old", O_WRONLY | O_CREAT).get(), 0, "old", "a file");
    const std::string own = mounts[0];
    const Overlay both(mounts[0] + "-merged",
                       "lowerdir=" + own + "/lower,upperdir=" + own + "/upper,workdir=" + own + "/work");
    look_while_others_change(both.place(), mounts[1]);
  };
  MountPair pair({{user}}, 1);
  CHECK(pair.run() == "");
}
