#include "test/differential/late/replay.h"

#include <filesystem>
#include <set>

#include <fcntl.h>
#include <fmt/format.h>
#include <fmt/ranges.h>
#include <sys/fsuid.h>
#include <sys/stat.h>

#include "test/differential/late/caller.h"

namespace differential::late {
namespace {

/// Bounds the search for the lengths of prefixes, which a real fault would otherwise exhaust.
constexpr size_t kMostReplays = 200;

/// What the call in doubt is assumed to have done.
struct Assumption {
  enum class Effect { all, beginning, none } effect;
  /// With `all`: how many bytes of each part have taken effect.
  std::vector<uint64_t> lengths = {};
  /// Where the first part begins. For an append, only the replay knows that.
  uint64_t offset = 0;
};

Response perform_as_user(Caller& caller, Request request) {
  // These flags do not change any result, but would make the replay slow.
  if (request.action == Action::open) request.flags &= ~(O_DIRECT | O_DSYNC);
  setfsgid(id_of(request.user));
  setfsuid(id_of(request.user));
  const Response response = caller.perform(request);
  setfsuid(0);
  setfsgid(0);
  // Linux 6.1 returns before file_modified() if the hole begins past the EOF (ext4_punch_hole()). Linux 7.3 does not.
  if (request.action == Action::punch && response.result == 0) caller.begin_change(request);
  return response;
}

/// Gives each part of a call with a range the effect of a synchronous call of that length.
void perform_parts(Caller& caller, const Request& request, std::span<const uint64_t> lengths) {
  Request part = request;
  if (is_asynchronous(request.action)) part.action = Action::write;
  for (const uint64_t length : lengths) {
    part.length = length;
    if (length != 0) perform_as_user(caller, part);
    part.offset += request.length;
  }
}

void perform_assumed(Caller& caller, const Request& request, Assumption& assumed) {
  if (assumed.effect == Assumption::Effect::beginning) caller.begin_change(request);
  // mmap(2) and the first page fault update the atime.
  if (assumed.effect == Assumption::Effect::beginning && request.action == Action::store) caller.touch();
  if (assumed.effect != Assumption::Effect::all) return;
  if (!has_range(request.action)) {
    perform_as_user(caller, request);
    return;
  }
  const bool appends =
      (request.action == Action::write || is_asynchronous(request.action)) && (request.flags & O_APPEND) != 0;
  assumed.offset = appends ? caller.size() : request.offset;
  perform_parts(caller, request, assumed.lengths);
}

std::optional<Discrepancy> compare_responses(const Record& record, const Response& ext4) {
  const Request& request = record.request;
  const Response& found = record.response;
  const auto found_runs = std::span(found.runs).first(found.run_count);
  const auto ext4_runs = std::span(ext4.runs).first(ext4.run_count);
  const std::optional<uint64_t> offset = first_difference(found_runs, ext4_runs, request.offset);
  if (offset && found.result >= 0) {
    return Discrepancy{fmt::format("#{} read other bytes at {}\n      found: {}\n      ext4:  {}", request.number,
                                   *offset, describe_runs(found_runs, *offset), describe_runs(ext4_runs, *offset)),
                       offset, excess_of(std::max<int64_t>(ext4.result, 0), found.result)};
  }
  if (found.eof != ext4.eof && found.result >= 0) {
    return Discrepancy{fmt::format("#{} saw the EOF at {}, but at {} on ext4", request.number, found.eof, ext4.eof),
                       found.eof, excess_of(ext4.eof, found.eof)};
  }
  if (found.result == ext4.result) return std::nullopt;
  Discrepancy discrepancy{fmt::format("#{} returned {}, but {} on ext4", request.number, describe_outcome(found.result),
                                      describe_outcome(ext4.result))};
  // A short count shows the EOF.
  if (found.result >= 0) discrepancy.offset = request.offset + found.result;
  return discrepancy;
}

/// For a call that is not in doubt.
std::optional<Discrepancy> repeat(Caller& caller, const Record& record) {
  Request request = record.request;
  const int64_t result = record.response.result;
  const bool interrupted = !record.returned || (record.signal != 0 && result == -EINTR);
  // A FUSE server cannot tell the READs of posix_fadvise(2) from those of read(2), so both may update the atime.
  if (request.action == Action::readahead || request.action == Action::read) caller.touch();
  if (interrupted && request.action != Action::close) return std::nullopt;
  // The lock table judges locks. Before Linux 6.6, the lane accepts that a direct handle cannot be mapped.
  if (request.action >= Action::lock || (request.action == Action::store && result == -ENODEV)) return std::nullopt;
  if (request.action == Action::fsync || request.action == Action::readahead) {
    return compare_responses(record, {});
  }
  if (is_asynchronous(request.action)) {
    perform_parts(caller, request, std::vector(request.parts, request.length));
    Response complete = {};
    complete.result = static_cast<int64_t>(request.parts * request.length);
    return compare_responses(record, complete);
  }
  const bool transfers = request.action == Action::write || request.action == Action::read;
  if (result > 0 && (request.action == Action::copy || (transfers && record.signal != 0))) request.length = result;
  const Response ext4 = perform_as_user(caller, request);
  return interrupted ? std::nullopt : compare_responses(record, ext4);
}

std::optional<Discrepancy> replay(std::span<const Record> records, Assumption& assumed, const std::string& mirror) {
  std::filesystem::remove_all(mirror);
  make_round_directory(mirror);
  std::map<uint8_t, Caller> callers;
  for (const Record& record : records) {
    Caller& caller = callers.try_emplace(record.request.job, mirror).first->second;
    if (is_in_doubt(record)) {
      perform_assumed(caller, record.request, assumed);
    } else if (auto discrepancy = repeat(caller, record)) {
      return discrepancy;
    }
  }
  return std::nullopt;
}

/// Assumes that the first part which reaches past `offset` has stopped there.
std::optional<Assumption> stop_part_at(Assumption assumed, uint64_t part_length, uint64_t offset) {
  uint64_t begin = assumed.offset;
  for (uint64_t& length : assumed.lengths) {
    if (length != 0 && begin + length > offset) {
      length = excess_of(offset, begin);
      return assumed;
    }
    begin += part_length;
  }
  return std::nullopt;
}

/// Assumes that the whole call has stopped `excess` bytes earlier.
std::optional<Assumption> stop_earlier(Assumption assumed, uint64_t part_length, uint64_t excess) {
  uint64_t end = 0;
  for (size_t part = 0; part < assumed.lengths.size(); ++part) {
    if (assumed.lengths[part] != 0) end = part * part_length + assumed.lengths[part];
  }
  if (excess == 0 || end == 0) return std::nullopt;
  for (size_t part = 0; part < assumed.lengths.size(); ++part) {
    assumed.lengths[part] = std::min(assumed.lengths[part], excess_of(end, excess + part * part_length));
  }
  return assumed;
}

/// The first byte that differs shows where a prefix must have ended, so few lengths need to be tried. After later
/// appends, only the size of the file may show it. The likelier assumption comes last.
std::vector<Assumption> shorter_prefixes(const Assumption& assumed, uint64_t part_length,
                                         const Discrepancy& discrepancy) {
  std::vector<Assumption> assumptions;
  if (!discrepancy.offset) return assumptions;
  for (const std::optional<Assumption>& shorter : {stop_earlier(assumed, part_length, discrepancy.excess),
                                                   stop_part_at(assumed, part_length, *discrepancy.offset)}) {
    if (shorter) assumptions.push_back(*shorter);
  }
  return assumptions;
}

std::vector<Assumption> assumptions_for(const Record& record) {
  const Request& request = record.request;
  std::vector<Assumption> assumptions;
  // EINTR denies any effect on the contents, unless the call has no way to return a count.
  const bool has_count = request.action == Action::write || request.action == Action::copy;
  if (!record.returned || (has_range(request.action) && !has_count)) {
    assumptions.push_back(
        {Assumption::Effect::all, std::vector(has_range(request.action) ? request.parts : 0, request.length)});
  }
  if (changes_contents(request)) assumptions.push_back({Assumption::Effect::beginning});
  assumptions.push_back({Assumption::Effect::none});
  return assumptions;
}

std::string describe_assumption(const Record& record, const Assumption& assumed) {
  const int number = record.request.number;
  if (assumed.effect == Assumption::Effect::none) return fmt::format("if #{} had no effect: ", number);
  if (assumed.lengths.empty()) return fmt::format("if #{} had its effect: ", number);
  return fmt::format("if #{} did {} bytes: ", number, fmt::join(assumed.lengths, "+"));
}

}  // namespace

void make_round_directory(const std::string& directory) {
  for (const std::string& path : {directory, directory + "/sub"}) {
    require(mkdir(path.c_str(), 0777) == 0, "mkdir", path);
  }
}

TreeState explain(std::span<const Record> records, const TreeState& found, const std::string& mirror) {
  const auto doubted = std::ranges::find_if(records, is_in_doubt);
  const bool has_doubt = doubted != records.end();
  std::string differences;
  for (const Assumption& first : has_doubt ? assumptions_for(*doubted) : std::vector<Assumption>(1)) {
    std::vector<Assumption> untried = {first};
    std::set<std::vector<uint64_t>> seen;
    for (size_t tried = 0, dead_ends = 0; !untried.empty() && tried < kMostReplays; ++tried) {
      Assumption assumed = std::move(untried.back());
      untried.pop_back();
      std::optional<Discrepancy> discrepancy = replay(records, assumed, mirror);
      if (!discrepancy) {
        TreeState ext4 = take_snapshot(mirror, 0);
        discrepancy = compare(found, ext4);
        if (!discrepancy) return ext4;
      }
      const std::vector<Assumption> next =
          shorter_prefixes(assumed, has_doubt ? doubted->request.length : 0, *discrepancy);
      std::ranges::copy_if(next, std::back_inserter(untried),
                           [&](const Assumption& shorter) { return seen.insert(shorter.lengths).second; });
      const bool is_first_dead_end = next.empty() && ++dead_ends == 1;
      if ((tried == 0 || is_first_dead_end) && assumed.effect != Assumption::Effect::beginning) {
        differences +=
            fmt::format("\n    {}{}", has_doubt ? describe_assumption(*doubted, assumed) : "", discrepancy->text);
      }
    }
  }
  throw std::runtime_error("no replay on ext4 gives these results:" + differences);
}

}  // namespace differential::late
