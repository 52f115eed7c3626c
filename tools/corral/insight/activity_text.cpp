#include "tools/corral/insight/activity_text.h"

#include <algorithm>

#include <fmt/ranges.h>

#include "base/counted.h"
#include "base/json_fields.h"
#include "fs/mount/insight/cluster_activity.h"
#include "tools/corral/insight/screen_text.h"

namespace corral {

using nlohmann::json;

namespace {
constexpr std::size_t kLeastColumns = 80;
constexpr std::size_t kUsualRows = 10;
constexpr std::size_t kMostSidesShown = 4;
constexpr std::size_t kHostColumns = 16;

/// In the order of activity_order_names().
constexpr std::array kOrderFields{"load", "requests_per_s", "read_bytes_per_s", "written_bytes_per_s", "wait_percent"};

/// At most five columns.
std::string scaled(double value, double step, std::string_view units) {
  if (value < 10'000 && step == 1000) return fmt::format("{:.0f}", value);
  std::size_t unit = 0;
  for (; value >= 999.5 && unit < units.size(); ++unit)
    value /= step;
  return unit == 0 ? fmt::format("{:.0f}", value)
                   : fmt::format("{:.{}f}{}", value, value < 9.95 ? 1 : 0, units[unit - 1]);
}

std::string count_in(const json& row, const char* field) {
  return scaled(json_fields::real(row, field), 1000, "kMG");
}

std::string throughput_of(const json& row) {
  const auto bytes = [&row](const char* field) { return scaled(json_fields::real(row, field), 1024, "KMGT"); };
  return fmt::format("{:>6} {:>6} {:>7}", count_in(row, "requests_per_s"), bytes("read_bytes_per_s"),
                     bytes("written_bytes_per_s"));
}

std::string latency_in(const json& row, const char* field) {
  if (!json_fields::field(row, field).is_number()) return "-";
  const double ms = json_fields::real(row, field);
  return ms >= 10'000 ? fmt::format("{:.0f} s", ms / 1000)
                      : fmt::format("{:.{}f} ms", ms,
                                    ms < 1     ? 2
                                    : ms < 100 ? 1
                                               : 0);
}

/// Hosts of one cluster differ at the end of their first label.
std::string host_cell(const json& row, std::size_t columns) {
  std::string name = json_fields::text(row, "node");
  if (name.size() > columns) name = name.substr(0, name.find('.'));
  return fit_start(fit_end(name, columns), columns);
}

/// A table whose entries take one or more lines each.
struct Section {
  std::string head;
  std::vector<std::string> entries;
  std::size_t shown = 0;
};

std::size_t lines_in(const std::string& text) {
  return static_cast<std::size_t>(std::ranges::count(text, '\n'));
}

class ActivityTables {
 public:
  ActivityTables(const json& report, std::size_t columns)
      : report_(report), columns_(columns), host_columns_(kHostColumns) {
    for (const json& node : json_fields::list(report, "nodes"))
      host_columns_ = std::max(
          host_columns_, std::min(json_fields::text(node, "node").size(), kHostColumns + columns - kLeastColumns));
  }

  Section nodes() const {
    Section section{
        fmt::format("{:<{}}  REQ/s READ/s WRITE/s  LATENCY    FSYNC  %DISK  %LOCK  %JRNL\n", "NODE", host_columns_),
        {}};
    for (const json& row : json_fields::list(report_, "nodes"))
      section.entries.push_back(
          fmt::format("{} {} {:>8} {:>8} {:>6} {:>6} {:>6}\n{}", host_cell(row, host_columns_), throughput_of(row),
                      latency_in(row, "latency_ms"), latency_in(row, "fsync_latency_ms"), count_in(row, "disk_percent"),
                      count_in(row, "locks_percent"), count_in(row, "journal_percent"), jobs_of(row)));
    return section;
  }

  Section contended() const {
    constexpr std::size_t kIndent = 15;
    Section section{"MOVES/s %LOST  MOVING BETWEEN NODES\n", {}};
    for (const json& row : json_fields::list(report_, "contended")) {
      std::string text =
          fmt::format("{:>7} {:>5}  {}\n", count_in(row, "hand_overs_per_s"), count_in(row, "lost_percent"),
                      fit_end(contended_in_words(row), columns_ - kIndent));
      const json& sides = json_fields::list(row, "nodes");
      for (std::size_t i = 0; i < std::min(sides.size(), kMostSidesShown); ++i)
        text += detail(side_in_words(sides[i]));
      if (sides.size() > kMostSidesShown)
        text += detail("and " + counted(sides.size() - kMostSidesShown, "more node", "more nodes"));
      section.entries.push_back(text + detail(json_fields::text(row, "advice")));
    }
    return section;
  }

  Section processes() const {
    Section section{
        fmt::format("{:<{}}     PID USER      COMMAND          REQ/s READ/s WRITE/s %WAIT\n", "NODE", host_columns_),
        {}};
    for (const json& row : json_fields::list(report_, "processes")) {
      std::string user = json_fields::text(row, "user");
      if (user.empty()) user = row.contains("uid") ? std::to_string(json_fields::number(row, "uid")) : "-";
      const std::uint64_t pid = json_fields::number(row, "pid");
      section.entries.push_back(fmt::format("{} {:>7} {} {} {} {:>5}\n{}", host_cell(row, host_columns_),
                                            pid != 0 ? std::to_string(pid) : "-", fit_start(user, 9),
                                            fit_start(json_fields::text(row, "command"), 15), throughput_of(row),
                                            count_in(row, "wait_percent"), path_and_owner(row)));
    }
    return section;
  }

  Section files() const {
    constexpr std::size_t kIndent = 29;
    Section section{" REQ/s READ/s WRITE/s %WAIT  FILE\n", {}};
    for (const json& row : json_fields::list(report_, "files")) {
      const json& sides = json_fields::list(row, "nodes");
      std::string user = sides.empty() ? "" : side_in_words(sides.front());
      if (sides.size() > 1) user += ", and " + counted(sides.size() - 1, "more node", "more nodes");
      section.entries.push_back(fmt::format("{} {:>5}  {}\n{}", throughput_of(row), count_in(row, "wait_percent"),
                                            fit_end(json_fields::text(row, "path"), columns_ - kIndent), detail(user)));
    }
    return section;
  }

 private:
  std::string detail(const std::string& text) const { return wrapped(text, columns_, 4, 6); }

  std::string jobs_of(const json& node) const {
    std::vector<std::string> jobs;
    for (const json& job : json_fields::list(node, "jobs"))
      if (job.is_string()) jobs.push_back(job);
    return jobs.empty() ? "" : detail(fmt::format("Not counted: {}", fmt::join(jobs, ", ")));
  }

  static std::string side_in_words(const json& side) {
    return fmt::format("{}: {}", json_fields::text(side, "node"),
                       process_in_words(json_fields::field(side, "process")));
  }

  std::string path_and_owner(const json& row) const {
    std::vector<std::string> facts;
    if (row.contains("child"))
      facts.push_back(
          fmt::format("ran {} x {}", json_fields::number(row, "children"), json_fields::text(row, "child")));
    for (const char* name : {"container", "unit"})
      if (std::string owner = json_fields::text(row, name); !owner.empty()) facts.push_back(std::move(owner));
    const std::string path = fit_end(json_fields::text(row, "path"), columns_ - 6);
    return detail(facts.empty() ? path : fmt::format("{} ({})", path, fmt::join(facts, ", ")));
  }

  const json& report_;
  std::size_t columns_;
  std::size_t host_columns_;
};

/// Gives the tables one more entry in turn, for as long as any fits. The nodes come first, up to a third of the lines.
void share_lines(std::vector<Section>& sections, std::size_t lines, std::size_t rows) {
  const auto add_entry = [&lines](Section& section) {
    if (section.shown == section.entries.size()) return false;
    const std::size_t needed = lines_in(section.entries[section.shown]) + (section.shown == 0 ? 2 : 0);
    if (needed > lines) return false;
    lines -= needed;
    ++section.shown;
    return true;
  };
  for (std::size_t nodes = lines / 3; nodes > 0 && add_entry(sections.front());)
    --nodes;
  for (bool has_added = true; has_added;) {
    has_added = add_entry(sections.front());
    for (Section& section : std::span(sections).subspan(1))
      has_added |= section.shown < rows && add_entry(section);
  }
}
}  // namespace

const std::vector<std::string>& activity_order_names() {
  static const std::vector<std::string> kNames{"load", "requests", "read", "write", "wait"};
  return kNames;
}

void arrange_activity(json& report, const ActivityLayout& layout) {
  const std::vector<std::string>& names = activity_order_names();
  const char* field = kOrderFields.at(static_cast<std::size_t>(std::ranges::find(names, layout.order) - names.begin()));
  for (const std::string table : {"nodes", "processes", "files", "contended"}) {
    if (!report[table].is_array()) report[table] = json::array();
    auto& rows = report[table].get_ref<json::array_t&>();
    if (table != "contended")
      std::ranges::sort(rows, std::greater(), [field](const json& row) {
        return std::tuple(json_fields::real(row, field), json_fields::real(row, "load"),
                          -json_fields::real(row, "slot"));
      });
    if (table != "nodes" && layout.rows != 0) rows.resize(std::min(rows.size(), layout.rows));
  }
}

std::string activity_text(json report, const std::string& heading, const ActivityLayout& layout) {
  arrange_activity(report, layout);
  const std::size_t columns = std::max(layout.columns, kLeastColumns);
  std::string text = wrapped(heading, columns, 0, 4) + missing_nodes_text(report, columns);
  const ActivityTables tables(report, columns);
  std::vector<Section> sections{tables.nodes(), tables.contended(), tables.processes(), tables.files()};
  const std::size_t lines = layout.lines == 0 ? SIZE_MAX : layout.lines - std::min(layout.lines, lines_in(text));
  share_lines(sections, lines, layout.rows != 0 ? layout.rows : layout.lines != 0 ? SIZE_MAX : kUsualRows);
  for (const Section& section : sections) {
    if (section.shown != 0) text += '\n' + section.head;
    for (std::size_t i = 0; i < section.shown; ++i)
      text += section.entries[i];
  }
  return text;
}

}  // namespace corral
