/// Checks that the disk's reservations fence a host. They use the commands that nodes use (fence/reserved_disk.h), on
/// one path at a time. A defect is a result; an error means that the run cannot go on.
#pragma once

#include "tools/qualify/bench.h"

namespace corral::qualify {

/// Registers, reserves, and has each host fence the other while that one writes. If the disk passes, it stays reserved
/// with both hosts registered.
Task<Result<>> check_fencing(Bench& bench);
/// Whether all paths still have this host's key, after an outage.
Task<void> check_keys_kept(Bench& bench);

/// Fails with EBUSY if the disk has keys of other programs.
Task<Result<>> check_no_foreign_keys(TestedDisk& disk);
/// Lets this host write again, if it was fenced.
Task<void> regain_access(TestedDisk& disk);
/// Unregisters this host's paths, which is safe while the other host does the same.
Task<void> remove_own_test_keys(TestedDisk& disk);
/// Removes the keys of `corral qualify`, the other host's too, and their reservation. The other host must not register
/// meanwhile: LIO's CLEAR spins until that REGISTER has ended, and can keep it from the CPU for ever
/// (__core_scsi3_free_registration() and core_scsi3_emulate_pro_register() in target_core_pr.c, Linux 6.1).
Task<Result<>> remove_test_keys(TestedDisk& disk);

}  // namespace corral::qualify
