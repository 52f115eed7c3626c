/// mount-history SECONDS DIRECTORY...: asks up to three mounts of one volume for changes and looks at the same files
/// and names, all at once, records every answer, and judges the histories as corral-sim judges its own
/// (linearizability.h).
///
/// DIRECTORY is one empty directory as each of the nodes shows it. One thread of each node works on each object, for
/// reads and writes of one node on one file need not be atomic (Linux gives them page by page). Objects are:
///
///   registers  numbers in one page: mapped, read and written, with and without the kernel's cache, held open all the
///   time logs       files that grow, are cut off and rewritten, opened anew each time names      of one directory, and
///   of two, between which they move
///
/// Exit status 0: every history can have been; 1: one cannot, or a call failed; 2: wrong usage.
#include <array>
#include <atomic>
#include <cstdlib>
#include <functional>
#include <memory>
#include <mutex>
#include <shared_mutex>
#include <thread>

#include <sys/uio.h>

#include "base/parse_number.h"
#include "base/random.h"
#include "test/fs/fuse/front/users.h"
#include "test/sim/cluster/file_model.h"
#include "test/sim/cluster/linearizability.h"
#include "test/sim/cluster/names_model.h"

namespace {

using namespace corral;
using namespace corral::sim;
using namespace corral::test;
using Kind = Operation::Kind;

/// What all nodes did to one object.
class History {
 public:
  explicit History(std::string object) : object_(std::move(object)) {}

  /// Records the operation that `act(operation)` does, which fills in the answer.
  template <class Act>
  void record(Operation operation, Act act) {
    operation.begin = ++moment_;
    act(operation);
    operation.end = ++moment_;
    const std::scoped_lock lock(mutex_);
    operations_.push_back(std::move(operation));
  }

  const std::string& object() const { return object_; }
  const std::vector<Operation>& operations() const { return operations_; }

 private:
  std::string object_;
  std::atomic<Step> moment_ = 0;
  std::mutex mutex_;
  std::vector<Operation> operations_;
};

/// Numbers of writes, which no two share.
SlotValue fresh_value() {
  static std::atomic<SlotValue> last = 0;
  return ++last;
}

/// Numbers that share a page.
class Registers {
 public:
  static constexpr std::size_t kCount = 4;
  static constexpr std::size_t kPage = 4096;

  Registers(LifeId node, const std::string& path, std::span<History> histories)
      : node_(node),
        path_(path),
        histories_(histories),
        cached_(open_file(path, O_RDWR)),
        direct_(open_file(path, O_RDWR | O_DIRECT)),
        mapped_(static_cast<SlotValue*>(::mmap(nullptr, kPage, PROT_READ | PROT_WRITE, MAP_SHARED, cached_.get(), 0))) {
    expect(mapped_ != MAP_FAILED, "mmap " + path);
  }
  ~Registers() { ::munmap(mapped_, kPage); }
  Registers(const Registers&) = delete;
  Registers& operator=(const Registers&) = delete;

  void act(Random& random) {
    // What lies behind the page comes and goes.
    if (random.chance(1, 30))
      must_call(::ftruncate(cached_.get(), static_cast<off_t>(kPage + random.below(kPage))), "ftruncate " + path_);
    const std::size_t at = random.below(kCount);
    const auto way = static_cast<Way>(random.below(3));
    if (random.chance(1, 2)) {
      histories_[at].record({.kind = Kind::read, .life = node_}, [&](Operation& told) { told.seen = {load(at, way)}; });
    } else {
      histories_[at].record({.kind = Kind::write, .life = node_, .count = 1, .value = fresh_value()},
                            [&](Operation& told) { store(at, way, told.value); });
    }
  }

 private:
  enum class Way : std::uint8_t { mapped, cached, direct };

  int descriptor(Way way) const { return way == Way::cached ? cached_.get() : direct_.get(); }

  SlotValue load(std::size_t at, Way way) const {
    if (way == Way::mapped) return std::atomic_ref(mapped_[at]).load();
    SlotValue value = 0;
    const long got = must_call(::pread(descriptor(way), &value, sizeof(value), static_cast<off_t>(at * sizeof(value))),
                               "pread " + path_);
    expect(got == sizeof(value), "short read of " + path_);
    return value;
  }
  void store(std::size_t at, Way way, SlotValue value) const {
    if (way == Way::mapped) return std::atomic_ref(mapped_[at]).store(value);
    write_at(descriptor(way), at * sizeof(value), {reinterpret_cast<const char*>(&value), sizeof(value)}, path_);
  }

  LifeId node_;
  std::string path_;
  std::span<History> histories_;
  FileDescriptor cached_;
  FileDescriptor direct_;
  SlotValue* mapped_;
};

/// A file of slots that stays within one page, so that a read(2) sees one state.
class Log {
 public:
  Log(LifeId node, std::string path, History& history)
      : node_(node), path_(std::move(path)), history_(history), held_(open_file(path_, O_RDWR)) {}

  void act(Random& random) {
    const int direct = random.chance(1, 3) ? O_DIRECT : 0;
    const std::uint64_t choice = random.below(20);
    if (choice < 7 && direct != 0) return read(direct);
    if (choice == 12) return sync();
    if (choice < 9) {
      const std::scoped_lock between_changes(changes_);
      return choice < 7 ? read(direct) : static_cast<void>(look());
    }
    std::shared_lock racing(changes_);
    if (choice < 11) return write(direct, random);
    if (choice == 11) return truncate(static_cast<std::uint32_t>(random.below(kMost)));
    // Others may append in the meantime: there is room for that.
    if (attributes(path_).st_size / kSlotBytes >= kMost) return truncate(0);
    if (random.chance(2, 3)) return append(direct);
    racing.unlock();
    const std::scoped_lock between_changes(changes_);
    append_to_end();
  }

 private:
  static constexpr std::size_t kSlotBytes = 64;
  static constexpr std::uint32_t kMost = 40;
  using Slot = std::array<SlotValue, kSlotBytes / sizeof(SlotValue)>;

  static std::string filled(SlotValue value, std::uint32_t slots) {
    std::vector<SlotValue> numbers(slots * Slot{}.size(), value);
    return {reinterpret_cast<const char*>(numbers.data()), slots * kSlotBytes};
  }

  void read(int direct) {
    const FileDescriptor file = open_file(path_, O_RDONLY | direct);
    history_.record({.kind = Kind::read, .life = node_}, [&](Operation& told) {
      alignas(4096) std::array<Slot, 4096 / kSlotBytes> slots{};
      const long got = must_call(::pread(file.get(), slots.data(), sizeof(slots), 0), "pread " + path_);
      expect(got % kSlotBytes == 0, fmt::format("{} bytes of {}", got, path_));
      for (std::size_t i = 0; i < got / kSlotBytes; ++i) {
        for (const SlotValue value : slots[i])
          expect(value == slots[i][0], fmt::format("slot {} of {} holds {} and {}", i, path_, slots[i][0], value));
        told.seen.push_back(slots[i][0]);
      }
    });
  }
  std::uint32_t look() {
    std::uint32_t slots = 0;
    history_.record({.kind = Kind::size, .life = node_}, [&](Operation& told) {
      slots = told.count = static_cast<std::uint32_t>(attributes(path_).st_size / kSlotBytes);
    });
    return slots;
  }
  void write(int direct, Random& random) {
    const FileDescriptor file = open_file(path_, O_WRONLY | direct);
    const auto first = static_cast<std::uint32_t>(random.below(kMost));
    const auto count = static_cast<std::uint32_t>(random.between(1, 3));
    history_.record(
        {.kind = Kind::write, .life = node_, .first = first, .count = count, .value = fresh_value()},
        [&](Operation& told) { write_at(file.get(), first * kSlotBytes, filled(told.value, count), path_); });
  }
  void append(int direct) {
    const FileDescriptor file = open_file(path_, O_WRONLY | O_APPEND | direct);
    history_.record({.kind = Kind::append, .life = node_, .value = fresh_value()}, [&](Operation& told) {
      const std::string slot = filled(told.value, 1);
      expect(must_call(::write(file.get(), slot.data(), slot.size()), "write " + path_) == kSlotBytes, "short write");
    });
  }
  /// Through a handle that stays open while other nodes move the EOF; in two parts.
  void append_to_end() {
    history_.record({.kind = Kind::append, .life = node_, .value = fresh_value()}, [&](Operation& told) {
      std::string slot = filled(told.value, 1);
      const std::array<iovec, 2> parts{{{slot.data(), 24}, {slot.data() + 24, slot.size() - 24}}};
      const long put = must_call(::pwritev2(held_.get(), parts.data(), 2, 0, RWF_APPEND), "pwritev2 " + path_);
      expect(put == kSlotBytes, "short write");
    });
  }
  void truncate(std::uint32_t slots) {
    history_.record({.kind = Kind::truncate, .life = node_, .count = slots}, [&](Operation&) {
      must_call(::truncate(path_.c_str(), static_cast<off_t>(slots * kSlotBytes)), "truncate " + path_);
    });
  }
  void sync() {
    const FileDescriptor file = open_file(path_, O_RDONLY);
    history_.record({.kind = Kind::sync, .life = node_},
                    [&](Operation&) { must_call(::fsync(file.get()), "fsync " + path_); });
  }

  /// Changes and direct reads race. RWF_APPEND, stat and cached reads go by i_size, which is exact only while no change
  /// is in flight (docs/reference/races.md). The differential tester judges them in races.
  static inline std::shared_mutex changes_;
  LifeId node_;
  std::string path_;
  History& history_;
  FileDescriptor held_;
};

/// Files in one or more directories, told apart by inode number and time of making.
///
/// Each node moves files only to the two names that are its own. For Linux looks up both names of a rename(2) one after
/// the other, and where another node has moved the file from the one to the other in between it finds two names of one
/// file, does nothing and reports success.
class Names {
 public:
  static constexpr std::uint32_t kMostNodes = 3;
  static constexpr std::uint32_t kCount = 2 * kMostNodes;

  Names(LifeId node, std::vector<std::string> directories, History& history)
      : node_(node), directories_(std::move(directories)), history_(history) {}

  void act(Random& random) {
    const auto first = static_cast<std::uint32_t>(random.below(kCount));
    const std::uint32_t own = node_ % kMostNodes;
    const std::uint32_t other_own = own + kMostNodes;
    const std::uint32_t target = first == own ? other_own : own;
    switch (random.below(directories_.size() == 1 ? 9 : 8)) {
      case 0:
      case 1:
        return insert(first);
      case 2:
        return replace(first);
      case 3:
        return change({.kind = Kind::remove, .life = node_, .first = first},
                      [&] { return ::unlink(path(first).c_str()); });
      case 4:
        return change({.kind = Kind::move, .life = node_, .first = first, .second = target},
                      [&] { return ::rename(path(first).c_str(), path(target).c_str()); });
      case 5:
        return change({.kind = Kind::exchange, .life = node_, .first = own, .second = other_own}, [&] {
          return ::renameat2(AT_FDCWD, path(own).c_str(), AT_FDCWD, path(other_own).c_str(), RENAME_EXCHANGE);
        });
      case 8:
        return list();
      default:
        return look_up(first);
    }
  }

 private:
  std::string path(std::uint32_t name) const {
    return fmt::format("{}/{}", directories_[name % directories_.size()], name);
  }
  static InodeTag tag(const struct stat& found) {
    const auto made = static_cast<std::uint64_t>(found.st_mtim.tv_sec) * 1'000'000'000 +
                      static_cast<std::uint64_t>(found.st_mtim.tv_nsec);
    return found.st_ino << kGenerationBits | Random(made).below(InodeTag{1} << kGenerationBits);
  }
  static InodeTag tag(const FileDescriptor& file) {
    struct stat found{};
    must_call(::fstat(file.get(), &found), "fstat");
    return tag(found);
  }

  /// Any other error than those that the model knows ends the run.
  void change(Operation operation, const std::function<int()>& act) {
    history_.record(std::move(operation), [&](Operation& told) {
      if (act() == 0) return;
      told.error = errno;
      expect(errno == ENOENT, fmt::format("{}: {}", told.describe(), std::strerror(errno)));
    });
  }
  void insert(std::uint32_t name) {
    history_.record({.kind = Kind::insert, .life = node_, .first = name}, [&](Operation& told) {
      const FileDescriptor made(::open(path(name).c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0644));
      if (made) {
        told.tag = tag(made);
        return;
      }
      told.error = errno;
      expect(errno == EEXIST, fmt::format("{}: {}", told.describe(), std::strerror(errno)));
    });
  }
  void replace(std::uint32_t name) {
    const std::string fresh = fmt::format("{}/new-{}", directories_[0], node_);
    const InodeTag made = tag(open_file(fresh, O_WRONLY | O_CREAT | O_EXCL));
    history_.record({.kind = Kind::replace, .life = node_, .first = name, .tag = made},
                    [&](Operation&) { must_call(::rename(fresh.c_str(), path(name).c_str()), "rename " + fresh); });
  }
  void look_up(std::uint32_t name) {
    history_.record({.kind = Kind::lookup, .life = node_, .first = name}, [&](Operation& told) {
      struct stat found{};
      if (::lstat(path(name).c_str(), &found) == 0) {
        told.tag = tag(found);
        return;
      }
      told.error = errno;
      expect(errno == ENOENT, fmt::format("lstat {}: {}", path(name), std::strerror(errno)));
    });
  }
  void list() {
    history_.record({.kind = Kind::list, .life = node_}, [&](Operation& told) {
      told.tags.resize(kCount);
      const FileDescriptor directory = open_file(directories_[0], O_RDONLY | O_DIRECTORY);
      // One call, so that it is one moment. A second one would only find what was added behind the last name.
      alignas(dirent64) std::array<char, 4096> entries;
      const long got = must_call(::getdents64(directory.get(), entries.data(), entries.size()), "getdents64");
      for (long at = 0; at < got;) {
        const auto* entry = reinterpret_cast<const dirent64*>(entries.data() + at);
        if (const auto name = parse_number<std::uint32_t>(entry->d_name)) told.tags.at(*name) = entry->d_ino;
        at += entry->d_reclen;
      }
    });
  }

  LifeId node_;
  std::vector<std::string> directories_;
  History& history_;
};

FileModel::State file_of(std::uint32_t slots) {
  FileModel::State state;
  state.now.sizes = {slots};
  for (std::uint32_t slot = 0; slot < slots; ++slot)
    state.now.slots.push_back({slot, 0});
  return state;
}
NamesModel::State no_names() {
  NamesModel::State state;
  state.now.resize(Names::kCount, 0);
  return state;
}

template <class Model>
LinearizabilityResult judged(const Model& model, const std::vector<Operation>& operations,
                             const typename Model::State& initial) {
  return LinearizabilityCheck<Model>(model, operations, initial).run();
}

/// Whether the history can have been, and the same with one wrong answer cannot.
template <class Model>
bool judge(const Model& model, const History& history, const typename Model::State& initial) {
  const LinearizabilityResult result = judged(model, history.operations(), initial);
  fmt::print("{}: {} operations, {}\n", history.object(), history.operations().size(),
             result.violation ? *result.violation
             : result.decided ? "linearizable"
                              : "too many possibilities");
  if (result.violation || !result.decided) return false;
  std::vector<Operation> spoilt = history.operations();
  const auto last = std::ranges::find_if(spoilt.rbegin(), spoilt.rend(), [](const Operation& operation) {
    return (operation.kind == Kind::read && !operation.seen.empty()) ||
           (operation.kind == Kind::lookup && operation.error == 0);
  });
  if (last == spoilt.rend()) {
    fmt::print("{}: no process has seen anything\n", history.object());
    return false;
  }
  if (last->kind == Kind::read) last->seen.back() = fresh_value();
  last->tag ^= 1;
  if (judged(model, spoilt, initial).violation) return true;
  fmt::print("{}: a wrong answer is not noticed\n", history.object());
  return false;
}

/// The work of one thread until time is up; false if a call failed.
template <class Object, class... Arguments>
void work(std::chrono::steady_clock::time_point end, std::uint64_t seed, std::atomic<bool>& failed,
          Arguments&&... arguments) {
  try {
    Object object(std::forward<Arguments>(arguments)...);
    Random random(seed);
    while (std::chrono::steady_clock::now() < end && !failed)
      object.act(random);
  } catch (const std::exception& failure) {
    fmt::print("{}", failure.what());
    failed = true;
  }
}

int run(std::chrono::seconds time, const std::vector<std::string>& roots) {
  std::array<History, Registers::kCount> registers{History("register 0"), History("register 1"), History("register 2"),
                                                   History("register 3")};
  History log("log"), names("names of one directory"), moving("names of two directories");
  open_file(roots[0] + "/registers", O_WRONLY | O_CREAT | O_EXCL);
  must_call(::truncate((roots[0] + "/registers").c_str(), Registers::kPage), "truncate");
  open_file(roots[0] + "/log", O_WRONLY | O_CREAT | O_EXCL);
  for (const char* directory : {"/one", "/left", "/right"})
    must_call(::mkdir((roots[0] + directory).c_str(), 0755), "mkdir");

  const auto end = std::chrono::steady_clock::now() + time;
  std::atomic<bool> failed = false;
  {
    std::vector<std::jthread> threads;
    std::uint64_t seed = static_cast<std::uint64_t>(end.time_since_epoch().count());
    for (std::size_t i = 0; i < roots.size(); ++i) {
      const auto node = static_cast<LifeId>(i + 1);
      const std::string& root = roots[i];
      threads.emplace_back(
          [&, node, seed = ++seed] { work<Registers>(end, seed, failed, node, root + "/registers", registers); });
      threads.emplace_back([&, node, seed = ++seed] { work<Log>(end, seed, failed, node, root + "/log", log); });
      threads.emplace_back(
          [&, node, seed = ++seed] { work<Names>(end, seed, failed, node, std::vector{root + "/one"}, names); });
      threads.emplace_back([&, node, seed = ++seed] {
        work<Names>(end, seed, failed, node, std::vector{root + "/left", root + "/right"}, moving);
      });
    }
  }
  if (failed) return 1;
  const Mixtures none;
  const FileModel files(none, false);
  bool sound = judge(files, log, file_of(0));
  for (const History& history : registers)
    sound = judge(files, history, file_of(1)) && sound;
  for (const History* history : {&names, &moving})
    sound = judge(NamesModel(), *history, no_names()) && sound;
  return sound ? 0 : 1;
}

}  // namespace

int main(int argc, char** argv) {
  const auto seconds = parse_number<std::uint32_t>(argc > 2 ? argv[1] : "");
  if (!seconds || static_cast<std::uint32_t>(argc - 2) > Names::kMostNodes) {
    fmt::print(stderr, "usage: mount-history SECONDS DIRECTORY...\n");
    return 2;
  }
  try {
    return run(std::chrono::seconds(*seconds), {argv + 2, argv + argc});
  } catch (const std::exception& failure) {
    fmt::print(stderr, "mount-history: {}", failure.what());
    return 1;
  }
}
