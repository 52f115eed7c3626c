/* The dentry leases of one name on one node (docs/internals/COHERENCE.md, fs/fuse/cache/dentry_leases.h).
 *
 * Another node replaces the file, or only takes its glock. Two threads use the name. Any step may be delayed without
 * bound. PLANT is the number of a mistake, or 0.
 */
#define THREADS 2

byte file = 1;         /* what the name means on the disk; it rises with each replacement */
bool has_glock;

/* The kernel */
byte dentry;           /* identifies the hashed dentry, or is 0 */
byte dentries;
byte named;            /* the file that it names */
bool has_lease;
bool gate_is_open;     /* the directory's attributes are valid */
byte gate_version;
byte readers;          /* of the directory's lock */
bool writer;
bool in_lookup;

/* The server */
mtype = { none, valid, revoked };
mtype lease = none;
byte leased_file;
byte revocations;
byte settled;
byte wanted;           /* the highest revocation for which a thread waits */
bool unapplied[THREADS];
bool awaits_lock;

#define ALL_APPLIED (!unapplied[0] && !unapplied[1])

/* fuse_permission(). After ESTALE, `refused` is set. */
inline pass_gate() {
  if
  :: atomic { gate_is_open -> skip }
  :: atomic { !gate_is_open -> version = gate_version; unapplied[me] = false; mine = revocations; wanted = mine }
     if
     :: atomic { settled >= mine -> caches = (settled == revocations || PLANT == 3) }
        atomic { if :: caches && version == gate_version -> gate_is_open = true :: else fi; caches = false }
     :: atomic { timeout && awaits_lock && holds_lock && PLANT != 6 -> refused = true }
     fi
     atomic { version = 0; mine = 0 }
  fi
}

/* The server's part of a LOOKUP */
inline reply_to_lookup() {
  has_glock = true;
  found = file;
  unapplied[me] = false;
  if
  :: lease == none || lease == valid -> lease = valid; leased_file = file; grants = true; unapplied[me] = true
  :: lease != valid -> grants = false
  fi
}

/* lookup_fast(), fuse_dentry_revalidate() and lookup_slow() */
inline look_up() {
  do
  :: atomic { dentry != 0 && has_lease -> found = named; break }
  :: atomic { dentry != 0 && !has_lease -> held = dentry; reply_to_lookup() }
     if
     :: atomic { held == dentry && found == named -> has_lease = grants; break }
     :: atomic { held == dentry && found != named -> dentry = 0 }
     :: atomic { held != dentry -> skip }
     fi
  :: atomic { dentry == 0 && !in_lookup && (holds_lock || !writer) -> readers++; in_lookup = true; reply_to_lookup() }
     atomic { dentries++; dentry = dentries; named = found; has_lease = false; held = dentry; in_lookup = false }
     atomic { if :: held == dentry -> has_lease = grants :: else fi; readers--; break }
  od
}

/* Thread 1 may also change the directory. It then passes the gate again under the lock (may_create()). */
active [THREADS] proctype thread() {
  byte me = _pid, calls, least, found, held, version, mine;
  bool caches, grants, refused, holds_lock;
  do
  :: atomic { calls < 2 - me -> calls++; least = file }
     pass_gate();
     if
     :: atomic { me == 1 && readers == 0 && !writer -> writer = true; holds_lock = true }
     :: skip
     fi
     look_up();
     atomic { assert(found >= least); found = 0; least = 0; held = 0; grants = false }
     if
     :: holds_lock -> pass_gate(); atomic { writer = false; holds_lock = false; refused = false }
     :: else
     fi
  :: break
  od
  /* It exits, or computes for ever. */
  if :: unapplied[me] = false :: skip fi
}

active proctype other_node() {
  byte changes;
  do
  :: atomic {
       changes < 2 ->
       changes++;
       has_glock = false;
       if
       :: lease == valid && PLANT != 1 ->
          lease = revoked;
          if :: revocations == settled -> gate_is_open = false; gate_version++ :: else fi;
          revocations++
       :: else
       fi
       if :: file++ :: skip fi
     }
  :: break
  od
}

/* The inode stays, so there is no FORGET. */
active proctype memory_pressure() {
  if :: atomic { dentry != 0 && readers == 0 -> dentry = 0 } :: skip fi
}

/* dentry_gate.cpp */
active proctype settle() {
  byte round, held;
  bool is_stale;
end:
  do
  :: atomic { settled < wanted -> round = revocations }
     if  /* expire() */
     :: lease == revoked && (ALL_APPLIED || PLANT == 2) ->
        if
        :: atomic { dentry != 0 && has_lease && named == leased_file -> held = dentry }
           atomic { if :: held == dentry -> has_lease = false :: else fi; held = 0 }
           lease = none
        :: atomic { dentry != 0 && !(has_lease && named == leased_file) -> skip }; lease = none
        :: atomic { dentry == 0 && !writer && !in_lookup -> skip }; lease = none
        :: skip  /* the walk takes too long */
        fi
     :: else
     fi
     atomic {  /* renew() */
       if
       :: lease == revoked && (leased_file == file || PLANT == 4) && PLANT != 5 -> has_glock = true; lease = valid
       :: else -> is_stale = (lease == revoked)
       fi
     }
     if  /* invalidate() */
     :: is_stale ->
        atomic { is_stale = false; awaits_lock = true }
        atomic {
          (readers == 0 && !writer) || (PLANT == 7 && !writer) ->
          assert(leased_file != file);
          dentry = 0;
          awaits_lock = false
        }
        lease = none
     :: else
     fi
     atomic { settled = round; round = 0; assert(lease != valid || has_glock || PLANT == 1) }
  od
}
