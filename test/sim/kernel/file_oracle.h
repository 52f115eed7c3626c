/// What one file may contain, given the calls that have begun and returned, and whether an observation fits that.
///
/// The file is a string of cells. A cell stands for kCellBytes equal bytes, and '.' for zeros. A change takes effect at
/// one moment between its call and its return, and the oracle keeps every content that some order of these moments
/// gives. An observation must fit the contents that were possible while it lasted.
#pragma once

#include <cstdint>
#include <list>
#include <map>
#include <optional>
#include <set>
#include <string>
#include <string_view>

namespace corral::sim {

inline constexpr std::uint64_t kCellBytes = 512;
inline constexpr std::uint64_t kCellsPerPage = 8;

/// '?' stands for bytes that no call writes.
std::string cells_of(std::string_view bytes);

struct CellChange {
  enum class Kind {
    write,
    append,
    truncate,  ///< to `at` cells
    extend,    ///< to at least `at` cells
    punch,     ///< a write of zeros that keeps the size
    copy,      ///< a write of the cells that begin at `from`, which takes effect cell by cell
  };
  Kind kind = Kind::write;
  std::size_t at = 0;
  std::size_t cells = 0;
  char value = '.';
  /// A buffered write takes effect page by page, in order, on ext4 too.
  bool by_pages = false;
  std::size_t from = 0;
};

class FileOracle {
 public:
  using ChangeId = std::uint64_t;
  ChangeId begin(CellChange change);
  void end(ChangeId id);
  /// The call was killed. It has had none, all or a prefix of its effect, and has no more from now on.
  void abandon(ChangeId id);

  /// Lasts from before a system call until its result has been judged. Each function returns whether the result fits.
  class Observation {
   public:
    explicit Observation(FileOracle& oracle);
    ~Observation() { oracle_.observations_.remove(this); }
    Observation(const Observation&) = delete;
    Observation& operator=(const Observation&) = delete;

    bool size(std::size_t cells) const;
    /// Each cell has had its value, and a short result ends at an EOF. If `atomic`, one content has all of that.
    bool read(std::size_t at, std::size_t wanted, const std::string& found, bool atomic);
    /// A direct read has shown this size. No later call may find less, even while the write has not returned.
    void commit_to_size(std::size_t cells);
    /// A load from a mapping, or nullopt for SIGBUS.
    bool load(std::size_t at, std::optional<char> found) const;
    /// SEEK_DATA has passed over the cell.
    bool hole(std::size_t at) const;
    std::string describe() const;

   private:
    friend class FileOracle;
    template <class Fits>
    bool any(Fits fits) const;
    void look();

    FileOracle& oracle_;
    std::set<std::string> contents_;
    std::set<std::size_t> sizes_;
    bool met_change_ = false;
    bool met_truncate_ = false;
  };

  /// From now on, once two changes overlap, i_size may be any size that the file has had since. That holds until the
  /// next call, and does not excuse an atomic read. It is for pattern C (docs/reference/races.md).
  void allow_lag(bool allowed);
  bool lags() const { return lags_; }
  bool is_certain() const { return states_.size() == 1; }
  std::size_t possibilities() const { return states_.size(); }
  /// Bounds on the size, lagging or not, whatever the changes in flight do.
  std::size_t least_size() const;
  std::size_t greatest_size() const;

 private:
  struct Progress {
    std::size_t next = 0;  ///< where the next page's part goes
    std::size_t left = 0;
    auto operator<=>(const Progress&) const = default;
  };
  struct State {
    std::string content;
    std::map<ChangeId, Progress> begun;
    auto operator<=>(const State&) const = default;
  };
  static bool is_done(const State& state, ChangeId id);
  static State advance(State state, ChangeId id, const CellChange& change);

  std::set<State> states_{State{}};
  std::map<ChangeId, CellChange> in_flight_;
  std::list<Observation*> observations_;
  ChangeId last_id_ = 0;
  bool allows_lag_ = false;
  bool lags_ = false;
  std::set<std::size_t> recent_sizes_;
};

}  // namespace corral::sim
