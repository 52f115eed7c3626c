#include "fence/life_fencer.h"

namespace corral {

Task<Result<>> LifeFencer::admit(Member self) {
  CO_TRY_VOID(co_await leave(false));
  CO_TRY_VOID(locks_.take(key_of(self)));
  self_ = self;
  co_return Result<>{};
}

Task<Result<>> LifeFencer::fence(Member victim, std::optional<Duration>) {
  CO_TRY(const bool lives, locks_.taken_by_another(key_of(victim)));
  if (!lives) co_return Result<>{};
  const LifeLocks::Holder holder = locks_.wake_holder(key_of(victim));
  if (holder.was_stopped)
    co_return fail_device(EBUSY, "{} was stopped while others waited for it: resumed it (SIGCONT)", holder.process);
  co_return fail_device(EBUSY, "{} on this host still has the volume open: kill that process (SIGKILL)",
                        holder.process.empty() ? "its process" : holder.process);
}

Task<Result<>> LifeFencer::leave(bool) {
  if (!self_.incarnation) co_return Result<>{};
  CO_TRY_VOID(locks_.give_up(key_of(self_)));
  self_ = {};
  co_return Result<>{};
}

}  // namespace corral
