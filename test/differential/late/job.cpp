#include "test/differential/late/job.h"

#include <atomic>
#include <csignal>
#include <utility>

#include <fmt/format.h>
#include <grp.h>
#include <poll.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <unistd.h>

#include "test/differential/late/board.h"
#include "test/differential/late/caller.h"
#include "test/differential/late/snapshot.h"

namespace differential::late {
namespace {

/// A job catches this signal without SA_RESTART.
constexpr int kCaught = SIGUSR1;

[[noreturn]] void serve(int socket, const std::string& directory, uint8_t user) {
  if (setgroups(0, nullptr) != 0 || setgid(id_of(user)) != 0 || setuid(id_of(user)) != 0) _exit(1);
  // A change of user clears this.
  prctl(PR_SET_PDEATHSIG, SIGKILL);
  Caller caller(directory);
  for (;;) {
    Record* record = nullptr;
    const ssize_t size = recv(socket, static_cast<void*>(&record), sizeof(void*), 0);
    if (size < 0 && errno == EINTR) continue;
    if (size <= 0) _exit(1);
    record->response = caller.perform(record->request);
    // A process that is killed here must not leave half a response.
    std::atomic_signal_fence(std::memory_order_seq_cst);
    record->returned = true;
    send(socket, "", 1, MSG_NOSIGNAL);
  }
}

}  // namespace

JobProcess::JobProcess(const std::string& directory, uint8_t user) {
  // The job inherits these, so a signal cannot come too early for them.
  struct sigaction action = {};
  action.sa_handler = [](int) {};
  sigaction(kCaught, &action, nullptr);
  action.sa_handler = SIG_DFL;
  sigaction(SIGINT, &action, nullptr);

  int sockets[2];
  require(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, sockets) == 0, "socketpair");
  pid_ = fork();
  require(pid_ >= 0, "fork");
  if (pid_ == 0) serve(sockets[1], directory, user);
  close(sockets[1]);
  socket_ = sockets[0];
}

JobProcess::~JobProcess() {
  if (is_alive()) kill(pid_, SIGKILL);
  close(socket_);
}

void JobProcess::start(Record& record) const {
  const Record* address = &record;
  require(send(socket_, static_cast<const void*>(&address), sizeof(void*), MSG_NOSIGNAL) > 0, "send to a job");
}

void JobProcess::finish(Record& record, Interruption interruption) {
  if (interruption.signal != 0 && !responds_within(interruption.patience)) {
    record.signal = interruption.signal;
    kill(pid_, record.signal);
    // A caught signal that arrives just before the system call does not interrupt it.
    while (record.signal == kCaught && !responds_within(std::chrono::milliseconds(100))) {
      kill(pid_, kCaught);
    }
  }
  const bool is_fatal = record.signal != 0 && record.signal != kCaught;
  if (char byte = 0; is_fatal || recv(socket_, &byte, 1, 0) != 1) reap(record);
  record.ended = elapsed();
}

bool JobProcess::responds_within(std::chrono::microseconds time) const {
  pollfd watched = {socket_, POLLIN, 0};
  const timespec limit = {time.count() / 1'000'000, time.count() % 1'000'000 * 1000};
  return ppoll(&watched, 1, &limit, nullptr) > 0;
}

void JobProcess::reap(const Record& record) {
  int status = 0;
  require(waitpid(std::exchange(pid_, 0), &status, 0) > 0, "waitpid");
  const bool exits = record.request.action == Action::exit || record.request.abandons;
  if (WIFSIGNALED(status) ? WTERMSIG(status) == record.signal : exits && status == 0) return;
  throw std::runtime_error(
      fmt::format("the process of #{} ended with wait status {:#x}", record.request.number, status));
}

}  // namespace differential::late
