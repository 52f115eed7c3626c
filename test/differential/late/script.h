// Plays one round: jobs make random calls in one directory, strictly one call after the other, before and during a
// stall. The next call begins as soon as the previous one has returned or its process has been reaped.
#pragma once

#include "test/differential/late/habits.h"
#include "test/differential/late/lock_table.h"

namespace differential::late {

class RoundScript {
 public:
  /// `directory` is relative to the mounts. The calls are recorded in `lane`.
  RoundScript(const Settings& settings, SharedState& shared, LaneState& lane, std::string directory, uint64_t seed);

  /// Returns when the stall is over and all jobs have exited. Throws std::runtime_error for a wrong lock.
  void play();
  uint8_t home_node() const { return habits_.home_node(); }

 private:
  struct Player {
    Player(const std::string& directory, uint8_t job, uint8_t on_node, uint8_t as_user)
        : process(directory, as_user), number(job), node(on_node), user(as_user) {}

    JobProcess process;
    uint8_t number, node, user;
    /// Of the open file. The inode is 0 if there is none.
    uint64_t inode = 0;
    uint8_t path = 0;
    int flags = 0;
    bool has_source = false;
  };
  /// Keeps a file open or busy beside the players, without changing it.
  struct Neighbour {
    std::unique_ptr<Player> player;
    std::optional<Request> work = {};
    bool waits_for_stall = false;
    Record* record = nullptr;
  };

  void make_directory();
  void add_neighbour();
  void start_neighbours(bool stall_has_begun);
  void end_neighbours();
  uint32_t meet_stall();
  void await(Beacon& beacon, uint32_t value);
  void step();
  Player& current_player();
  void open_everywhere();
  void close_everywhere();
  bool has_room() const;
  void hand_over_from(const Player& dead);
  bool prepare(Player& player, Action action);
  void open_file(Player& player);
  void toggle_lock(Player& player);
  void probe_locks(bool waits);

  std::unique_ptr<Player> start_job(uint8_t node, uint8_t user);
  Record& start_call(Player& player, Request request);
  /// Returns true if the call succeeded and the job is still alive.
  bool call(Player& player, Request request, Interruption interruption = {});
  bool call(Player& player, Action action) { return call(player, habits_.draw(action, player.flags)); }
  void note(Player& player, const Record& record);

  const Settings& settings_;
  SharedState& shared_;
  LaneState& lane_;
  std::string directory_;
  Random random_;
  Habits habits_;
  HeldLocks locks_;
  std::vector<std::unique_ptr<Player>> players_;
  std::vector<Neighbour> neighbours_;
  size_t current_ = 0;
  uint8_t jobs_started_ = 0;
  /// Signals are sent from some point of the round, and only until one call is in doubt.
  bool signals_ = false, has_doubt_ = false;
  /// The next call with a range gets no signal before this stall has begun. 0 stands for none.
  uint32_t coming_stall_ = 0;
  bool has_locked_ = false;
};

}  // namespace differential::late
