/// mixed-writers SECONDS DIRECTORY...: writes to one file in every possible way, from many threads on several mounts of
/// one volume. Each DIRECTORY is the same directory on one node.
///
/// The file starts with pages of counters, one per writer and page. Writers increase them through a mapping, with
/// whole-page and partial writes, and with O_DIRECT. After those pages, all writers append records. Readers compare the
/// counters and the log with what was written before they started: no value may be stale, and no record may be missing,
/// torn or duplicated.
///
/// A node writes a given page either buffered or direct, because no Linux filesystem promises coherence between the
/// two.
///
/// Exit status: 0 for success, 1 for a violation or a failed call, 2 for a usage error.
#include <array>
#include <atomic>
#include <chrono>
#include <functional>
#include <map>
#include <memory>
#include <thread>

#include <sys/uio.h>

#include "base/parse_number.h"
#include "base/random.h"
#include "test/fs/fuse/front/users.h"

namespace {

using namespace corral;
using namespace corral::test;
using Number = std::uint64_t;

constexpr std::size_t kPageBytes = 4096;
constexpr std::size_t kPages = 6;
constexpr std::size_t kLogBegins = kPages * kPageBytes;
constexpr std::size_t kMostNodes = 8;
constexpr std::size_t kWriters = 3;  ///< counter writers per node, and as many appenders
constexpr std::size_t kEveryWriter = kMostNodes * kWriters;

/// One writer's started and completed writes.
struct Progress {
  std::atomic<Number> begun = 0;
  std::atomic<Number> done = 0;
};

/// The expected contents of the file.
struct Truth {
  std::array<std::array<Progress, kEveryWriter>, kPages> numbers;
  std::array<Progress, kEveryWriter> records;
  std::atomic<bool> over = false;  ///< all writers have finished
  std::atomic<bool> failed = false;
  std::atomic<std::uint64_t> looks = 0;
};

struct Record {
  Number writer;
  Number number;
  Number again;
  Number all;
  bool sound() const { return writer < kEveryWriter && again == ~number && all == (writer ^ number << 8); }
};
static_assert(kPageBytes % sizeof(Record) == 0);

Record record_of(std::size_t writer, Number number) {
  return {.writer = writer, .number = number, .again = ~number, .all = writer ^ number << 8};
}

/// The file on one node.
class Node {
 public:
  Node(std::size_t place, const std::string& directory)
      : place_(place),
        path_(directory + "/mixed"),
        cached_(open_file(path_, O_RDWR)),
        direct_(open_file(path_, O_RDWR | O_DIRECT)),
        mapping_(path_, kLogBegins) {}

  std::size_t first_writer() const { return place_ * kWriters; }
  const std::string& path() const { return path_; }
  int cached() const { return cached_.get(); }

  void store(std::size_t page, std::size_t writer, Number number, Random& random) const {
    const auto offset = static_cast<off_t>(page * kPageBytes + writer * sizeof(number));
    char* bytes = reinterpret_cast<char*>(&number);
    const int stable = random.chance(1, 20) ? RWF_DSYNC : 0;
    const iovec whole{bytes, sizeof(number)};
    if (is_direct(page)) return put(direct_.get(), {&whole, 1}, offset, stable);
    if (random.chance(1, 2)) {
      mapping_[static_cast<std::size_t>(offset) / sizeof(number)] = number;
      return;
    }
    put(cached_.get(), {&whole, 1}, offset, stable);
  }

  Number load(std::size_t page, std::size_t writer, Random& random) const {
    const std::size_t offset = page * kPageBytes + writer * sizeof(Number);
    if (!is_direct(page) && random.chance(1, 2)) return mapping_[offset / sizeof(Number)];
    Number number = 0;
    const long got = must_call(
        ::pread(is_direct(page) ? direct_.get() : cached_.get(), &number, sizeof(number), static_cast<off_t>(offset)),
        "pread " + path_);
    expect(got == sizeof(number), "a number is read short");
    return number;
  }

  void put(int file, std::span<const iovec> parts, off_t offset, int how) const {
    std::size_t bytes = 0;
    for (const iovec& part : parts)
      bytes += part.iov_len;
    const long written =
        must_call(::pwritev2(file, parts.data(), static_cast<int>(parts.size()), offset, how), "pwritev2 " + path_);
    expect(static_cast<std::size_t>(written) == bytes, "a short write");
  }

 private:
  bool is_direct(std::size_t page) const { return (page + place_) % 2 == 0; }

  std::size_t place_;
  std::string path_;
  FileDescriptor cached_;
  FileDescriptor direct_;
  Mapping mapping_;
};

void write_number(const Node& node, Truth& truth, std::size_t writer, Random& random) {
  const std::size_t page = random.below(kPages);
  Progress& progress = truth.numbers[page][writer];
  const Number number = ++progress.begun;
  node.store(page, writer, number, random);
  progress.done = number;
}

/// How each writer opens the file. O_APPEND is set on all of them afterwards, so the second one appends through the
/// page cache. RWF_APPEND alone would not do (docs/reference/races.md).
constexpr std::array<int, kWriters> kAppenders{O_WRONLY | O_APPEND, O_RDWR, O_RDWR | O_APPEND | O_DIRECT};

void append_record(const Node& node, int file, Truth& truth, std::size_t writer, Random& random) {
  Progress& progress = truth.records[writer];
  Record record = record_of(writer, ++progress.begun);
  char* bytes = reinterpret_cast<char*>(&record);
  const std::size_t first = random.between(1, sizeof(record) - 1);
  const std::array<iovec, 2> parts{{{bytes, first}, {bytes + first, sizeof(record) - first}}};
  node.put(file, parts, 0, RWF_APPEND | (random.chance(1, 20) ? RWF_DSYNC : 0));
  progress.done = record.number;
}

void check_number(const Node& node, Truth& truth, Random& random) {
  const std::size_t page = random.below(kPages);
  const std::size_t writer = random.below(kEveryWriter);
  const Progress& progress = truth.numbers[page][writer];
  const Number least = progress.done;
  const Number found = node.load(page, writer, random);
  const Number most = progress.begun;
  ++truth.looks;
  expect(found >= least && found <= most, fmt::format("{}: page {}, number of writer {}: {} instead of {} to {}",
                                                      node.path(), page, writer, found, least, most));
}

/// Reads the log as it grows.
class Follower {
 public:
  Follower(const Node& node, Truth& truth) : node_(node), truth_(truth), file_(open_file(node.path(), O_RDONLY)) {}

  void look(Random& random) {
    if (random.chance(1, 50)) file_ = open_file(node_.path(), O_RDONLY | (random.chance(1, 2) ? O_DIRECT : 0));
    std::array<Number, kEveryWriter> least{};
    for (std::size_t writer = 0; writer < kEveryWriter; ++writer)
      least[writer] = truth_.records[writer].done;
    while (read_more())
      ++truth_.looks;
    for (std::size_t writer = 0; writer < kEveryWriter; ++writer)
      expect(last_[writer] >= least[writer],
             fmt::format("{}: at {} the log ends with record {} of writer {} instead of {}", node_.path(), place_,
                         last_[writer], writer, least[writer]));
  }

  /// Checks that no record is missing and that nothing follows.
  void finish() {
    while (read_more()) {
    }
    for (std::size_t writer = 0; writer < kEveryWriter; ++writer)
      expect(last_[writer] == truth_.records[writer].done, fmt::format("records of writer {} are missing", writer));
  }

 private:
  bool read_more() {
    const long got = must_call(::pread(file_.get(), records_.data(), sizeof(records_), static_cast<off_t>(place_)),
                               "pread " + node_.path());
    expect(got % sizeof(Record) == 0, fmt::format("{}: {} bytes at {}", node_.path(), got, place_));
    const std::size_t count = static_cast<std::size_t>(got) / sizeof(Record);
    for (std::size_t i = 0; i < count; ++i)
      take(records_[i]);
    return count != 0;
  }

  void take(const Record& record) {
    expect(record.sound(), fmt::format("{}: no record at {}: {:x} {:x} {:x} {:x}", node_.path(), place_, record.writer,
                                       record.number, record.again, record.all));
    expect(record.number == last_[record.writer] + 1,
           fmt::format("{}: record {} of writer {} at {} follows record {}", node_.path(), record.number, record.writer,
                       place_, last_[record.writer]));
    last_[record.writer] = record.number;
    place_ += sizeof(record);
  }

  const Node& node_;
  Truth& truth_;
  FileDescriptor file_;
  std::size_t place_ = kLogBegins;
  std::array<Number, kEveryWriter> last_{};
  std::array<Record, 256> records_{};
};

/// Repeats the call until the writers are told to stop.
void repeat(Truth& truth, std::uint64_t seed, const std::function<void(Random&)>& act) {
  try {
    Random random(seed);
    while (!truth.over && !truth.failed)
      act(random);
  } catch (const std::exception& failure) {
    fmt::print("{}", failure.what());
    truth.failed = true;
  }
}

void start(std::vector<std::jthread>& threads, const Node& node, Truth& truth, std::uint64_t seed) {
  auto run = [&threads, &truth, seed](std::function<void(Random&)> act) {
    threads.emplace_back([&truth, seed = seed + threads.size(), act = std::move(act)] { repeat(truth, seed, act); });
  };
  for (std::size_t i = 0; i < kWriters; ++i) {
    const std::size_t writer = node.first_writer() + i;
    run([&node, &truth, writer](Random& random) { write_number(node, truth, writer, random); });
    auto file = std::make_shared<FileDescriptor>(open_file(node.path(), kAppenders[i]));
    must_call(::fcntl(file->get(), F_SETFL, kAppenders[i] | O_APPEND), "fcntl");
    run([&node, &truth, writer, file](Random& random) { append_record(node, file->get(), truth, writer, random); });
  }
  run([&node, &truth](Random& random) { check_number(node, truth, random); });
  auto follower = std::make_shared<Follower>(node, truth);
  run([follower](Random& random) { follower->look(random); });
  run([&node](Random& random) {
    must_call(random.chance(1, 10) ? ::fsync(node.cached()) : ::lseek(node.cached(), 0, SEEK_END), "fsync or lseek");
    std::this_thread::sleep_for(std::chrono::milliseconds(random.below(20)));
  });
}

/// Checks on each node, through new descriptors.
void check_all(const std::vector<std::string>& directories, Truth& truth) {
  Random random(1);
  for (std::size_t place = 0; place < directories.size(); ++place) {
    const Node node(place, directories[place]);
    Follower(node, truth).finish();
    for (std::size_t page = 0; page < kPages; ++page)
      for (std::size_t writer = 0; writer < kEveryWriter; ++writer)
        expect(node.load(page, writer, random) == truth.numbers[page][writer].done,
               fmt::format("{}: page {}: the number of writer {} is another", node.path(), page, writer));
  }
}

int run(std::chrono::seconds time, const std::vector<std::string>& directories) {
  Truth truth;
  must_call(::ftruncate(open_file(directories[0] + "/mixed", O_RDWR | O_CREAT | O_EXCL).get(), kLogBegins),
            "ftruncate");
  const auto seed = static_cast<std::uint64_t>(std::chrono::steady_clock::now().time_since_epoch().count());
  {
    std::vector<std::unique_ptr<Node>> nodes;
    std::vector<std::jthread> threads;
    for (std::size_t place = 0; place < directories.size(); ++place) {
      nodes.push_back(std::make_unique<Node>(place, directories[place]));
      start(threads, *nodes.back(), truth, seed);
    }
    const auto end = std::chrono::steady_clock::now() + time;
    while (std::chrono::steady_clock::now() < end && !truth.failed)
      std::this_thread::sleep_for(std::chrono::milliseconds(50));
    truth.over = true;
    threads.clear();
  }
  if (!truth.failed) check_all(directories, truth);
  Number records = 0;
  for (const Progress& progress : truth.records)
    records += progress.done;
  fmt::print("{} records, {} looks\n", records, truth.looks.load());
  return truth.failed ? 1 : 0;
}

}  // namespace

int main(int argc, char** argv) {
  const auto seconds = parse_number<std::uint32_t>(argc > 2 ? argv[1] : "");
  if (!seconds || static_cast<std::size_t>(argc - 2) > kMostNodes) {
    fmt::print(stderr, "usage: mixed-writers SECONDS DIRECTORY...\n");
    return 2;
  }
  try {
    return run(std::chrono::seconds(*seconds), {argv + 2, argv + argc});
  } catch (const std::exception& failure) {
    fmt::print(stderr, "mixed-writers: {}", failure.what());
    return 1;
  }
}
