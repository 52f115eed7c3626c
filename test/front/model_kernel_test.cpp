// Nodes with modelled kernels (model_kernel.h) work on one file in every way there is: what one has done, all others
// see with their next system call, whatever their kernels remember, and no node's change undoes another's.
#include "test/front/model_kernel.h"

#include <algorithm>
#include <array>

#include <fcntl.h>

#include "fuse/front.h"
#include "test/front/model_lock_space.h"
#include "test/support/catch.h"
#include "test/support/environment.h"
#include "test/support/formatted_volume.h"
#include "test/support/simulated_volume.h"

using namespace corral;
using namespace corral::test;
using namespace std::chrono_literals;

namespace {

using File = ModelKernel::File;

/// Nodes on one volume, each with a front and a modelled kernel.
class ModelledNodes {
 public:
  ModelledNodes(std::size_t count, std::uint64_t seed, KernelRules rules)
      : random_(seed), disk_(volume(count)), locks_(loop_.executor(), random_.next(), 300us) {
    for (std::uint32_t number = 0; number < count; ++number) {
      auto node = std::make_unique<Node>();
      node->device = std::make_unique<SimulatedDevice>(loop_.executor(), disk_, random_.next());
      node->locks = std::make_unique<ModelLockSpace::Node>(locks_, number);
      node->kernel = std::make_unique<ModelKernel>(loop_, random_.next(), rules);
      nodes_.push_back(std::move(node));
    }
  }
  ~ModelledNodes() {
    for (auto& node : nodes_) {
      node->kernel->abandon();
      node->front.reset();
      node->filesystem.reset();
    }
  }

  /// Mounts, plays, unmounts. What went wrong, in words.
  std::string run(const std::function<Task<std::string>(ModelledNodes&)>& story) {
    return loop_.run_until_done(play(story));
  }

  ModelKernel& kernel(std::size_t node) { return *nodes_[node]->kernel; }
  std::size_t size() const { return nodes_.size(); }
  Executor& executor() { return loop_.executor(); }
  Random& random() { return random_; }

 private:
  struct Node {
    std::unique_ptr<SimulatedDevice> device;
    std::unique_ptr<ModelLockSpace::Node> locks;
    std::unique_ptr<ModelKernel> kernel;
    std::unique_ptr<Filesystem> filesystem;
    std::unique_ptr<Front> front;
    LineSink log;
  };

  static DiskImage volume(std::size_t journals) {
    mkfs::FormatOptions options;
    options.journal_mebibytes = 8;
    options.journals = static_cast<std::uint32_t>(journals);
    options.lock_table = "test:model";
    return formatted_volume(options, 128);
  }

  Task<void> mount(Node& node, std::uint32_t number) {
    auto mounted = co_await Filesystem::mount({.executor = loop_.executor(),
                                               .device = *node.device,
                                               .log = node.log,
                                               .random_seed = random_.next(),
                                               .in_additional_groups = {},
                                               .lock_space = node.locks.get(),
                                               .journal = JournalId(number),
                                               .first_mounter = number == 0},
                                              MountOptions{});
    CHECK_INVARIANT(mounted.has_value());
    node.filesystem = std::move(*mounted);
    node.front =
        std::make_unique<Front>(loop_, node.kernel->end(), *node.filesystem, FrontSettings{}, Logger(node.log));
    node.front->set_view(node.kernel->view());
    CHECK_INVARIANT(node.front->start().has_value());
    co_await node.kernel->mount("f");
  }

  Task<std::string> play(std::function<Task<std::string>(ModelledNodes&)> story) {
    for (std::uint32_t number = 0; number < nodes_.size(); ++number)
      co_await mount(*nodes_[number], number);
    Completion<std::string> done(loop_.executor());
    Event over(loop_.executor());
    std::string complaint = "a process waits for ever";
    Scope stories(loop_.executor());
    stories.spawn(tell(story, complaint, over));
    if (!co_await over.wait_until(loop_.executor().now() + 60s)) {
      for (std::size_t node = 0; node < nodes_.size(); ++node)
        complaint += fmt::format("\nnode {}: {}", node, nodes_[node]->kernel->describe());
      co_return complaint;
    }
    for (auto& node : nodes_) {
      co_await node->kernel->unmount();
      co_await node->front->ended();
      static_cast<void>(co_await node->filesystem->unmount());
      node->filesystem.reset();
      node->front->finish();
    }
    co_return complaint;
  }

  Task<void> tell(std::function<Task<std::string>(ModelledNodes&)> story, std::string& complaint, Event& over) {
    complaint = co_await story(*this);
    over.set();
  }

  Random random_;
  EventLoop loop_;
  SimulatedDisk disk_;
  ModelLockSpace locks_;
  std::vector<std::unique_ptr<Node>> nodes_;
};

constexpr std::size_t kMostBytes = 20'000;

/// One call after the other, each on some node. What must be there is known.
class Turns {
 public:
  explicit Turns(ModelledNodes& nodes) : nodes_(nodes), random_(nodes.random().split()), files_(nodes.size()) {}

  Task<std::string> play(int turns) {
    for (auto& files : files_)
      for (std::size_t i = 0; i < kModes.size(); ++i)
        files.push_back(co_await nodes_.kernel(static_cast<std::size_t>(&files - files_.data())).open(kModes[i]));
    for (int turn = 0; turn < turns && wrong_.empty(); ++turn) {
      co_await change(random_.below(nodes_.size()));
      if (random_.chance(1, 3)) co_await nodes_.executor().sleep_for(std::chrono::microseconds(random_.below(3000)));
      for (std::uint64_t looks = random_.below(3); looks != 0 && wrong_.empty(); --looks)
        co_await look(random_.below(nodes_.size()));
    }
    for (std::size_t node = 0; node < nodes_.size(); ++node) {
      if (wrong_.empty()) co_await look(node);
      for (const File& file : files_[node])
        co_await nodes_.kernel(node).close(file);
    }
    co_return wrong_;
  }

 private:
  static constexpr std::array<std::uint32_t, 5> kModes{O_RDONLY, O_RDWR, O_RDWR | O_APPEND, O_RDWR | O_DIRECT, O_RDWR};

  File& some_file(std::size_t node, bool writable) { return files_[node][random_.between(writable ? 1 : 0, 4)]; }
  std::string text() { return std::string(random_.between(1, 6000), static_cast<char>('a' + random_.below(26))); }

  void say(std::string what) {
    done_.push_back(std::move(what));
    if (done_.size() > 8) done_.pop_front();
  }
  void complain(std::size_t node, const std::string& what) {
    if (!wrong_.empty()) return;
    for (const std::string& done : done_)
      wrong_ += done + "\n";
    wrong_ += fmt::format("node {} ({}): {}", node, nodes_.kernel(node).describe(), what);
  }

  Task<void> change(std::size_t node) {
    ModelKernel& kernel = nodes_.kernel(node);
    File& file = some_file(node, true);
    const std::uint64_t deed = truth_.size() > kMostBytes ? 0 : random_.below(8);
    if (deed == 0) {
      const std::uint64_t size = random_.below(truth_.size() + 3000);
      say(fmt::format("node {} cuts at {}", node, size));
      co_await kernel.cut(file, size);
      truth_.resize(size);
    } else if (deed == 1) {
      say(fmt::format("node {} opens anew", node));
      const std::uint32_t flags = file.flags;
      co_await kernel.close(file);
      file = co_await kernel.open(flags);
    } else if (deed < 4 && !truth_.empty()) {
      const std::uint64_t at = random_.below(truth_.size());
      say(fmt::format("node {} stores at {} of {}", node, at, truth_.size()));
      if (!co_await kernel.store(file, at, '!')) complain(node, "SIGBUS");
      truth_[at] = '!';
      if (random_.chance(1, 2)) co_await kernel.fsync(file);
    } else {
      const std::string more = text();
      const bool appends = deed < 6 || (file.flags & O_APPEND) != 0;
      const std::uint64_t at = appends ? truth_.size() : random_.below(truth_.size() + 100);
      say(fmt::format("node {} {} {} bytes at {} of {}, flags {:o}", node, appends ? "appends" : "writes", more.size(),
                      at, truth_.size(), file.flags));
      co_await kernel.write(file, at, more, appends);
      truth_.resize(std::max<std::size_t>(truth_.size(), at + more.size()));
      truth_.replace(at, more.size(), more);
    }
  }

  Task<void> look(std::size_t node) {
    ModelKernel& kernel = nodes_.kernel(node);
    const File& file = some_file(node, false);
    switch (random_.below(4)) {
      case 0: {
        const std::uint64_t size = co_await kernel.size(file);
        if (size != truth_.size()) complain(node, fmt::format("size {} instead of {}", size, truth_.size()));
        co_return;
      }
      case 1: {
        const std::uint64_t at = random_.below(truth_.size() + 5000);
        const std::optional<char> byte = co_await kernel.load(file, at);
        if (at < truth_.size() && byte != truth_[at]) complain(node, fmt::format("a wrong byte is mapped at {}", at));
        if (at >= (truth_.size() + 4095) / 4096 * 4096 && byte) complain(node, fmt::format("no SIGBUS at {}", at));
        co_return;
      }
      default: {
        const std::uint64_t from = random_.below(truth_.size() + 1);
        const bool splices = random_.chance(1, 2);
        std::string found = splices ? co_await kernel.splice(file, from, 2 * kMostBytes)
                                    : co_await kernel.read(file, from, 2 * kMostBytes);
        // A host that is short of processor time may show zeros behind the end for once: docs/limits.md.
        if (found.size() > truth_.size() - from && ++shown_zeros_ <= 2)
          found = co_await kernel.read(file, from, 2 * kMostBytes);
        if (found == std::string_view(truth_).substr(from)) co_return;
        const auto differs = std::ranges::mismatch(found, std::string_view(truth_).substr(from)).in1 - found.begin();
        complain(node, fmt::format("{} from {} with flags {:o} gives {} bytes instead of {}, others from {} on",
                                   splices ? "splice" : "read", from, file.flags, found.size(), truth_.size() - from,
                                   differs));
      }
    }
  }

  ModelledNodes& nodes_;
  Random random_;
  std::vector<std::vector<File>> files_;
  std::string truth_;
  std::deque<std::string> done_;
  std::string wrong_;
  int shown_zeros_ = 0;
};

}  // namespace

namespace {

Task<std::string> take_turns(ModelledNodes& nodes) {
  Turns turns(nodes);
  co_return co_await turns.play(120);
}

using Story = Task<std::string> (*)(ModelledNodes&);

void expect_sound(std::size_t nodes, std::uint64_t seed, const KernelRules& rules, Story story) {
  INFO("CORRAL_SEED=" << seed << ", kernel " << rules.name);
  const std::string wrong = ModelledNodes(nodes, seed, rules).run(story);
  INFO(wrong);
  REQUIRE(wrong.empty());
}

/// With two nodes and up to so many more, and every kind of kernel.
void try_seeds(std::uint64_t more_nodes, Story story, std::uint64_t usual = 6) {
  const std::uint64_t first = fresh_seed();
  const std::uint64_t seeds = number_from_environment("CORRAL_SEEDS", usual);
  for (std::uint64_t seed = first; seed < first + seeds; ++seed)
    expect_sound(2 + seed % more_nodes, seed, kKernelRules[seed % std::size(kKernelRules)], story);
}

/// One seed, with every kind of kernel. `answers_nobody`: see KernelRules.
void try_kernels(std::size_t nodes, Story story, bool answers_nobody = false) {
  const std::uint64_t seed = fresh_seed();
  for (KernelRules rules : kKernelRules) {
    rules.answers_nobody = answers_nobody;
    expect_sound(nodes, seed, rules, story);
  }
}

}  // namespace

TEST_CASE("whatever kernels remember of a file, all nodes see its present end", "[front][model]") {
  try_seeds(4, take_turns);
}

TEST_CASE("a kernel that goes by old sizes is found out", "[front][model]") {
  const std::uint64_t seed = fresh_seed();
  for (KernelRules rules : kKernelRules) {
    INFO("CORRAL_SEED=" << seed << ", kernel " << rules.name);
    rules.keeps_old_sizes = true;
    bool found = false;
    for (std::uint64_t i = 0; i < 10 && !found; ++i)
      found = !ModelledNodes(2, seed + i, rules).run(take_turns).empty();
    CHECK(found);
  }
}

namespace {

constexpr std::size_t kRecordBytes = 40;
constexpr int kRecords = 60;

std::string record_of(char writer, int number) {
  std::string record = fmt::format("{}{:05}", writer, number);
  record.resize(kRecordBytes, '.');
  return record;
}

struct Log {
  int writing = 0;
  std::string wrong;
};

Task<void> append_records(ModelKernel& kernel, char writer, std::uint32_t flags, Log& log) {
  const File file = co_await kernel.open(flags);
  for (int number = 0; number < kRecords; ++number)
    co_await kernel.write(file, 0, record_of(writer, number), true);
  co_await kernel.close(file);
  --log.writing;
}

/// As tail -f does: whatever is read is there for good. `looks`: as often may it read zeros, one time after the other.
Task<void> follow(ModelKernel& kernel, Executor& executor, int looks, Log& log) {
  const File file = co_await kernel.open(O_RDONLY);
  std::string all;
  int zeros = 0;
  while (log.writing != 0 && log.wrong.empty()) {
    const std::string more = co_await kernel.read(file, all.size(), 8192);
    zeros = more.find('\0') == std::string::npos ? 0 : zeros + 1;
    if (zeros == 0)
      all += more;
    else if (zeros == looks)
      log.wrong = fmt::format("zeros are read at {}", all.size() + more.find('\0'));
    co_await executor.sleep_for(100us);
  }
  co_await kernel.close(file);
}

/// Each writer's records, whole and in order.
std::string judge(const std::string& all, std::size_t writers) {
  if (all.size() != writers * kRecords * kRecordBytes) return fmt::format("a log of {} bytes", all.size());
  std::map<char, int> next;
  for (std::size_t at = 0; at < all.size(); at += kRecordBytes)
    if (all.substr(at, kRecordBytes) != record_of(all[at], next[all[at]]++))
      return fmt::format("another record at {}", at);
  return {};
}

Task<std::string> append_together(ModelledNodes& nodes) {
  Log log;
  Scope users(nodes.executor());
  char writer = 'a';
  for (std::size_t node = 0; node < nodes.size(); ++node) {
    // While processes of its own append, a host that is short of processor time may show zeros at the end:
    // docs/limits.md. Through pages, the kernel takes in no size at all meanwhile.
    constexpr int kLooks = 20;
    const bool follows = node == 0;
    for (const std::uint32_t flags : {O_RDWR | O_APPEND, follows ? O_RDWR | O_APPEND : O_RDWR}) {
      ++log.writing;
      users.spawn(append_records(nodes.kernel(node), writer++, flags, log));
    }
    if (follows) users.spawn(follow(nodes.kernel(node), nodes.executor(), kLooks, log));
  }
  co_await users.join();
  if (!log.wrong.empty()) co_return log.wrong;
  const File file = co_await nodes.kernel(0).open(O_RDONLY);
  const std::string all = co_await nodes.kernel(0).read(file, 0, 1 << 20);
  co_await nodes.kernel(0).close(file);
  co_return judge(all, 2 * nodes.size());
}

}  // namespace

TEST_CASE("records that are appended in every way at once are all there, and no process reads what is not",
          "[front][model]") {
  try_seeds(2, append_together);
}

namespace {

Task<void> append(ModelKernel& kernel, File file) {
  co_await kernel.write(file, 0, std::string(50, 'a'));
}

/// One node goes on touching the file while another one appends; then the first one's kernel copies all of it.
Task<std::string> touch_and_append(ModelledNodes& nodes) {
  const File touched = co_await nodes.kernel(0).open(O_RDWR);
  const File appended = co_await nodes.kernel(1).open(O_RDWR | O_APPEND);
  std::string truth;
  std::string wrong;
  for (int i = 0; i < 100 && wrong.empty(); ++i) {
    Scope other(nodes.executor());
    other.spawn(append(nodes.kernel(1), appended));
    while (other.running() != 0)
      co_await nodes.kernel(0).touch(touched);
    co_await other.join();
    truth += std::string(50, 'a');
    const std::string copied = co_await nodes.kernel(0).splice(touched, 0, 1 << 20);
    if (copied != truth) wrong = fmt::format("{} bytes instead of {}", copied.size(), truth.size());
  }
  co_await nodes.kernel(0).close(touched);
  co_await nodes.kernel(1).close(appended);
  co_return wrong;
}

}  // namespace

TEST_CASE("an answer that is taken in late brings no old end back", "[front][model]") {
  try_kernels(2, touch_and_append);
}

namespace {

/// Through pages, where the kernel cannot map what is read past them.
Task<std::string> follow_others(ModelledNodes& nodes) {
  Log log{.writing = 2, .wrong = {}};
  Scope users(nodes.executor());
  users.spawn(append_records(nodes.kernel(1), 'a', O_RDWR | O_APPEND, log));
  users.spawn(append_records(nodes.kernel(2), 'b', O_RDWR | O_APPEND, log));
  users.spawn(follow(nodes.kernel(0), nodes.executor(), 1, log));
  co_await users.join();
  co_return log.wrong;
}

/// Each record is read before the next one is appended.
Task<std::string> append_and_read(ModelledNodes& nodes) {
  const File log = co_await nodes.kernel(1).open(O_RDWR | O_APPEND);
  co_await nodes.kernel(1).write(log, 0, record_of('a', 0), true);
  const File file = co_await nodes.kernel(0).open(O_RDONLY);
  std::string wrong;
  for (std::size_t number = 0; number < kRecords && wrong.empty(); ++number) {
    const std::string found = co_await nodes.kernel(0).read(file, number * kRecordBytes, 8192);
    if (found != record_of('a', static_cast<int>(number)))
      wrong = fmt::format("{} bytes are read in place of record {}", found.size(), number);
    co_await nodes.kernel(1).write(log, 0, record_of('a', static_cast<int>(number) + 1), true);
  }
  co_await nodes.kernel(0).close(file);
  co_await nodes.kernel(1).close(log);
  co_return wrong;
}

}  // namespace

TEST_CASE("what is read ahead behind the end moves it for no kernel", "[front][model]") {
  try_kernels(2, append_and_read, true);
}

TEST_CASE("what other nodes append is read without anything behind it", "[front][model]") {
  try_kernels(3, follow_others);
}

namespace {

/// What processes do beside those that take turns: they look at the file, and change nothing.
struct Bystanders {
  bool over = false;
  std::string wrong;
};

Task<void> stand_by(ModelKernel& kernel, Executor& executor, std::uint32_t flags, Random random, Bystanders& all) {
  const File file = co_await kernel.open(flags);
  while (!all.over) {
    if (random.chance(1, 2))
      co_await kernel.size(file);
    else
      co_await kernel.read(file, random.below(100), 8192);
    co_await executor.sleep_for(std::chrono::microseconds(random.below(300)));
  }
  co_await kernel.close(file);
}

/// Processes of all nodes take turns without a lock that Corral knows of, as programs do that send each other messages.
/// Each reads all there is, and writes behind it.
Task<std::string> take_turns_unlocked(ModelledNodes& nodes) {
  Bystanders bystanders;
  Scope others(nodes.executor());
  std::vector<File> files;
  for (std::size_t node = 0; node < nodes.size(); ++node) {
    files.push_back(co_await nodes.kernel(node).open(O_RDWR));
    for (const std::uint32_t flags : {O_RDWR, O_RDONLY})
      others.spawn(stand_by(nodes.kernel(node), nodes.executor(), flags, nodes.random().split(), bystanders));
  }
  std::string truth;
  std::string wrong;
  for (int turn = 0; turn < 300 && wrong.empty(); ++turn) {
    const std::size_t node = nodes.random().below(nodes.size());
    std::string found = co_await nodes.kernel(node).read(files[node], 0, 1 << 20);
    // Zeros may be read behind the end for once: docs/limits.md.
    for (int i = 0; i < 20 && found.size() > truth.size(); ++i)
      found = co_await nodes.kernel(node).read(files[node], 0, 1 << 20);
    if (found != truth) {
      const auto differs = std::ranges::mismatch(found, truth).in1 - found.begin();
      wrong = fmt::format("turn {}: node {} reads {} bytes instead of {}, others from {} on", turn, node, found.size(),
                          truth.size(), differs);
    }
    const std::string more(nodes.random().between(1, 200), static_cast<char>('a' + turn % 26));
    co_await nodes.kernel(node).write(files[node], truth.size(), more);
    truth += more;
  }
  bystanders.over = true;
  co_await others.join();
  for (std::size_t node = 0; node < nodes.size(); ++node)
    co_await nodes.kernel(node).close(files[node]);
  co_return wrong;
}

}  // namespace

TEST_CASE("a process writes behind the end that others have moved, and loses no byte", "[front][model]") {
  try_seeds(2, take_turns_unlocked);
}

namespace {

/// Processes of all nodes share two pages, in which each has a byte of its own that only grows.
struct SharedPages {
  static constexpr std::uint64_t kPages = 2;
  static constexpr std::uint64_t kPageBytes = 4096;
  static constexpr int kMost = 120;
  /// By place: what was stored there last, as its writer knows.
  std::map<std::uint64_t, int> stored;
  int writing = 0;
  std::string wrong;
};

/// A node writes one page either past its kernel's pages or through them: no filesystem of Linux promises more.
Task<void> grow_byte(ModelledNodes& nodes, std::size_t node, std::uint64_t writer, Random random, SharedPages& shared) {
  ModelKernel& kernel = nodes.kernel(node);
  const File cached = co_await kernel.open(O_RDWR);
  const File direct = co_await kernel.open(O_RDWR | O_DIRECT);
  for (int number = 1; number <= SharedPages::kMost && shared.wrong.empty(); ++number) {
    for (std::uint64_t page = 0; page < SharedPages::kPages; ++page) {
      const std::uint64_t place = page * SharedPages::kPageBytes + writer;
      const char byte = static_cast<char>(number);
      if ((node + page) % 2 == 0)
        co_await kernel.write(direct, place, {byte});
      else if (random.chance(1, 2))
        co_await kernel.write(cached, place, {byte});
      else
        co_await kernel.store(cached, place, byte);
      shared.stored[place] = number;
    }
    if (random.chance(1, 4)) co_await kernel.write_back();
    if (random.chance(1, 20)) co_await kernel.fsync(cached);
  }
  co_await kernel.close(cached);
  co_await kernel.close(direct);
  --shared.writing;
}

Task<void> watch_bytes(ModelledNodes& nodes, std::size_t node, Random random, SharedPages& shared) {
  ModelKernel& kernel = nodes.kernel(node);
  const File file = co_await kernel.open(O_RDWR);
  while (shared.writing != 0 && shared.wrong.empty()) {
    for (const auto& [place, unused] : shared.stored) {
      const int least = shared.stored[place];
      const std::optional<char> found = co_await kernel.load(file, place);
      if (!found || *found < least)
        shared.wrong = fmt::format("node {}: {} at {} instead of {}", node, found ? *found : -1, place, least);
    }
    co_await nodes.executor().sleep_for(std::chrono::microseconds(random.below(1000)));
  }
  co_await kernel.close(file);
}

Task<std::string> share_pages(ModelledNodes& nodes) {
  SharedPages shared;
  const File file = co_await nodes.kernel(0).open(O_RDWR);
  co_await nodes.kernel(0).write(file, 0, std::string(SharedPages::kPages * SharedPages::kPageBytes, '\0'));
  co_await nodes.kernel(0).close(file);
  Scope users(nodes.executor());
  std::uint64_t writer = 0;
  for (std::size_t node = 0; node < nodes.size(); ++node) {
    for (int i = 0; i < 2; ++i) {
      ++shared.writing;
      users.spawn(grow_byte(nodes, node, ++writer, nodes.random().split(), shared));
    }
    users.spawn(watch_bytes(nodes, node, nodes.random().split(), shared));
  }
  co_await users.join();
  co_return shared.wrong;
}

}  // namespace

TEST_CASE("processes of several nodes change one page, and no change is undone", "[front][model]") {
  try_seeds(2, share_pages, std::size(kKernelRules));
}

namespace {

Task<void> write_byte(ModelKernel& kernel, File file, std::uint64_t offset) {
  co_await kernel.write(file, offset, "w");
}

/// A write(2) has put its byte into a page, and is not given a processor. Meanwhile the page is dropped for another
/// node and filled anew. A process stores to the new page before the write(2) goes on, or afterwards.
Task<std::string> write_late(ModelledNodes& nodes) {
  ModelKernel& here = nodes.kernel(0);
  ModelKernel& there = nodes.kernel(1);
  const File file = co_await here.open(O_RDWR);
  const File other = co_await there.open(O_RDONLY);
  std::string truth(100, '.');
  co_await here.write(file, 0, truth);
  std::string wrong;
  for (std::uint64_t round = 0; round < 4 && wrong.empty(); ++round) {
    const bool stores_before = round % 2 == 0;
    const std::uint64_t place = round < 2 ? 50 + round : truth.size();
    co_await here.load(file, 0);
    Event go_on(nodes.executor());
    here.hold_next_write(go_on);
    Scope writer(nodes.executor());
    writer.spawn(write_byte(here, file, place));
    co_await there.read(other, 0, 1);
    co_await here.load(file, 0);
    if (stores_before) co_await here.store(file, round, 's');
    go_on.set();
    co_await writer.join();
    if (!stores_before) co_await here.store(file, round, 's');
    truth[round] = 's';
    truth.replace(place, 1, "w");
    if (co_await here.load(file, place) != 'w')
      wrong = fmt::format("round {}: the writer's node lacks the byte", round);
    const std::string found = co_await there.read(other, 0, truth.size());
    if (found != truth) wrong = fmt::format("round {}: {} instead of {}", round, found, truth);
  }
  co_await here.close(file);
  co_await there.close(other);
  co_return wrong;
}

}  // namespace

TEST_CASE("a write that is sent after its page was dropped and filled anew is not lost", "[front][model]") {
  try_kernels(2, write_late);
}
