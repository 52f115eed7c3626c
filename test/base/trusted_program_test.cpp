#include "base/process/trusted_program.h"

#include <filesystem>
#include <fstream>

#include <linux/posix_acl.h>
#include <linux/posix_acl_xattr.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <sys/xattr.h>
#include <unistd.h>

#include "base/process/process_start.h"
#include "test/support/catch.h"
#include "test/support/skip.h"

using namespace corral;
using namespace corral::test;

namespace {

constexpr uid_t kOtherUser = 65534;

/// A directory with the script bin/run, which creates the file "ran".
class ProgramTree {
 public:
  ProgramTree() : root_(std::filesystem::canonical(std::filesystem::temp_directory_path()) / "corral-trust-XXXXXX") {
    REQUIRE(mkdtemp(root_.data()) != nullptr);
    set_mode("", 0755);
    add_directory("bin", 0755);
    add_script("bin/run", "#!/bin/sh\n: > " + path("ran"));
  }
  ~ProgramTree() { std::filesystem::remove_all(root_); }
  ProgramTree(const ProgramTree&) = delete;
  ProgramTree& operator=(const ProgramTree&) = delete;

  std::string path(const std::string& name) const { return name.empty() ? root_ : root_ + "/" + name; }
  void set_mode(const std::string& name, mode_t mode) const { REQUIRE(chmod(path(name).c_str(), mode) == 0); }
  void set_owner(const std::string& name, uid_t owner) const { REQUIRE(lchown(path(name).c_str(), owner, 0) == 0); }
  void add_link(const std::string& name, const std::string& target) const {
    std::filesystem::create_symlink(target, path(name));
  }
  void add_directory(const std::string& name, mode_t mode) const {
    std::filesystem::create_directory(path(name));
    set_mode(name, mode);
  }
  void add_script(const std::string& name, const std::string& text) const {
    std::ofstream(path(name)) << text << "\n";
    set_mode(name, 0755);
  }

  int error(const std::string& name) const { return judge_program(path(name).c_str()).error; }
  /// Empty if the program passes.
  std::string refusal(const std::string& name) const {
    const Result<> trusted = check_program_trusted(path(name));
    return trusted ? "" : trusted.error().message();
  }

 private:
  std::string root_;
};

}  // namespace

TEST_CASE("write permission for others anywhere on a program's path is refused") {
  const ProgramTree tree;
  CHECK(tree.error("bin/run") == 0);
  for (const char* name : {"", "bin", "bin/run"}) {
    for (const mode_t mode : {0775U, 0757U}) {
      tree.set_mode(name, mode);
      CHECK(tree.refusal("bin/run").ends_with("chmod go-w " + tree.path(name)));
    }
    tree.set_mode(name, 0755);
  }
  // The sticky bit protects nothing on a file.
  tree.set_mode("bin/run", 01777);
  CHECK(tree.error("bin/run") == EPERM);
}

TEST_CASE("an ACL that lets another user write to a program is refused") {
  const ProgramTree tree;
  const auto set_acl = [&tree](std::uint16_t granted) {
    constexpr std::uint16_t kAll = ACL_READ | ACL_WRITE | ACL_EXECUTE;
    const struct {
      posix_acl_xattr_header header;
      std::array<posix_acl_xattr_entry, 5> entries;
    } acl{{POSIX_ACL_XATTR_VERSION},
          {{{ACL_USER_OBJ, kAll, 0},
            {ACL_USER, granted, kOtherUser},
            {ACL_GROUP_OBJ, 0, 0},
            {ACL_MASK, granted, 0},
            {ACL_OTHER, 0, 0}}}};
    return setxattr(tree.path("bin/run").c_str(), "system.posix_acl_access", &acl, sizeof(acl), 0) == 0;
  };
  if (!set_acl(ACL_READ)) return skip("the temporary directory has no ACLs");
  CHECK(tree.error("bin/run") == 0);
  REQUIRE(set_acl(ACL_WRITE));
  CHECK(tree.error("bin/run") == EPERM);
}

TEST_CASE("a program's path may belong to root and to the user who runs it") {
  if (geteuid() != 0) return skip("only root can give files away");
  const ProgramTree tree;
  tree.add_link("link", "bin");
  for (const char* name : {"", "link", "bin", "bin/run"}) {
    tree.set_owner(name, kOtherUser);
    CHECK(tree.refusal("link/run").ends_with("chown -h root " + tree.path(name)));
    REQUIRE(seteuid(kOtherUser) == 0);
    const int for_owner = tree.error("link/run");
    REQUIRE(seteuid(0) == 0);
    CHECK(for_owner == 0);
    tree.set_owner(name, 0);
  }
}

TEST_CASE("a program's path may cross a sticky directory only into a subdirectory") {
  const ProgramTree tree;
  tree.add_script("run", "#!/bin/sh");
  tree.add_link("link", "bin/run");
  tree.set_mode("", 01777);
  CHECK(tree.error("bin/run") == 0);
  for (const char* name : {"run", "link", "missing", "missing/run"})
    CHECK(tree.refusal(name).contains("other users can create files in " + tree.path("") + ";"));
}

TEST_CASE("a program's symlinks and dots are resolved as the kernel resolves them") {
  const ProgramTree tree;
  tree.add_directory("open", 0777);
  tree.add_directory("bin/deep", 0755);
  tree.add_link("open/step", "../bin/run");
  tree.add_link("absolute", tree.path("bin/run"));
  tree.add_link("deep", "bin/deep");
  tree.add_link("detour", "open/step");
  tree.add_link("loop", "loop");
  for (const char* name : {"absolute", "deep/../run", "./bin//run"})
    CHECK(tree.error(name) == 0);
  // Both end at a sound file, but another user decides where they lead.
  for (const char* name : {"detour", "open/../bin/run"})
    CHECK(tree.refusal(name).ends_with("chmod go-w " + tree.path("open")));
  CHECK(tree.error("loop") == ELOOP);
  CHECK(tree.error("bin/run/x") == ENOTDIR);
  CHECK(tree.error("bin") == EACCES);
  CHECK(tree.error(std::string(std::size_t{3} * PATH_MAX, 'x')) == ENAMETOOLONG);
  CHECK(tree.error(std::string(PATH_MAX, 'x')) == ENAMETOOLONG);
  CHECK(tree.error("bin/missing") == ENOENT);
  CHECK(tree.refusal("bin/missing").empty());
  CHECK(judge_program(("/../.." + tree.path("bin/run")).c_str()).error == 0);

  const std::filesystem::path before = std::filesystem::current_path();
  std::filesystem::current_path(tree.path("bin"));
  const int sound = judge_program("run").error;
  tree.set_mode("", 0777);
  const int under_open_directory = judge_program("run").error;
  std::filesystem::current_path(before);
  CHECK(sound == 0);
  CHECK(under_open_directory == EPERM);
}

TEST_CASE("a script's interpreters are checked like the script") {
  const ProgramTree tree;
  tree.add_script("inner", "#! " + tree.path("bin/run") + " -e");
  tree.add_script("outer", "#!" + tree.path("inner"));
  CHECK(tree.error("outer") == 0);
  tree.set_mode("bin", 0777);
  CHECK(tree.refusal("outer").ends_with("chmod go-w " + tree.path("bin")));
  tree.add_script("inner", "#!" + tree.path("outer"));
  CHECK(tree.error("outer") == ELOOP);
}

TEST_CASE("the remedy for a refused program is safe to paste into a shell") {
  const ProgramTree tree;
  tree.add_directory("it's; id", 0777);
  CHECK(tree.refusal("it's; id/run").ends_with("chmod go-w '" + tree.path("it'\\''s; id'")));
}

TEST_CASE("a refused program does not start, and neither does one with a refused helper") {
  const ProgramTree tree;
  tree.add_script("helper", "#!/bin/sh");
  const ProcessStart how{.input = STDERR_FILENO, .trusted = {tree.path("bin/run"), tree.path("helper")}};
  for (const char* name : {"bin/run", "helper"}) {
    tree.set_mode(name, 0777);
    const Result<pid_t> refused = start_process(tree.path("bin/run"), how);
    REQUIRE_FALSE(refused);
    CHECK(refused.error().code() == EPERM);
    CHECK(refused.error().message() == tree.refusal(name));
    tree.set_mode(name, 0755);
  }
  CHECK_FALSE(std::filesystem::exists(tree.path("ran")));
  const Result<pid_t> child = start_process(tree.path("bin/run"), how);
  REQUIRE(child);
  waitpid(*child, nullptr, 0);
  CHECK(std::filesystem::exists(tree.path("ran")));
}
