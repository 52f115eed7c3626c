/* The cache coherence protocol of docs/internals/COHERENCE.md: two nodes, and one file of up to two pages that both have open.
 *
 * A process is a kernel thread together with the server's handler of its request. A notice and a demotion run in the
 * process that waits for them. Any other process may run between two steps, for any time. README.md has the rest.
 *
 * The environment chooses the roles and the planted mistake, so that one verifier serves all searches.
 */
#define ABSENT 2 /* in place of a role's node */
#define BOTH 3   /* for the reader */
byte writer_on, truncator_on, stat_on, chmod_on, reader_on, writes;
byte variant;
#define DIRECT 1 /* the writer's handle is direct, and the reader may use one */
#define TWICE 2  /* there are two truncates */
#define DEATH 3  /* the truncator's node dies */
#define AIO 4    /* the writer makes one asynchronous direct write */
bit turns; /* the writer and the truncator take turns */
bit maps;  /* the writer's handle can be mapped writable */
byte mistake;
#define NO_NOTICE 1
#define NO_PIN 2
#define SHORT_READ 3
#define RESIZING_REPLY 4
#define NO_BARRIER 5
#define NO_EVICTION 6
#define PINNED_TRUNCATE 7
#define PINNED_SHRINK 8
#define NO_ADVANCE_NOTICE 9
#define NO_OVERTAKING 10
#define EARLY_DIRECT_READ 11
#define NO_REGROWTH 12
#define UNNOTICED_DEATH 13
#define NO_DRAINING 14
#define UNPREPARED_GROWTH 15

/* A page of the file is 0 for a hole, or the number of the call that wrote it. */
byte size = 1, file[2];
/* What only the checks know. */
byte truth[2], changing_calls;
bit was_hole[2], storing, truncating, dead;

#define FREE 0
#define LOCKED 1
#define FILLING 2 /* locked, and the server has its READ */
#define NOBODY 0
#define WRITE 1
#define TRUNCATE 2
#define CHMOD 3
#define BARRIER 4
#define UNLOCKED 0
#define SHARED 1
#define EXCLUSIVE 2
typedef Node {
  /* The kernel. */
  byte i_size = 1, lock[2], value[2];
  bit uptodate[2], dirty[2];
  bit inode_lock, unstable, no_write;
  bit stat_fresh, refresh_fresh; /* attr_version has not moved since that GETATTR was sent */
  /* The server. The bounds are those of KernelSize. */
  byte low = 1, expected = 1, high = 1;
  bit unapplied, lowering, exposed, changing, mutex;
  byte holder, pins; /* the pending request that holds the inode lock */
  bit shrinks;       /* it is a truncate that may lower i_size */
  bit gate, yields;  /* it lets no page be filled, and has no pages */
  bit evicting;      /* an eviction may wait for a READ, which is then served */
  bit overtaking;    /* a NOTIFY_STORE without a pin is in flight */
  byte refreshes;    /* the lowerings that still wait for pages */
  bit unwritten[2];  /* a WRITE has arrived and is not carried out */
  bit aio;           /* a WRITE is pending that does not hold the inode lock */
  byte glock, users;
  bit idle; /* no request has entered the data glock since its demotion began */
}
Node node[2];
byte following; /* the notices of unprepared truncates on which a node still acts */
byte announced = 3; /* the size in such a notice, until it is acknowledged */
bit converting; /* the lock manager serves one conversion at a time */

#define min(a, b) ((a) < (b) -> (a) : (b))
#define max(a, b) ((a) > (b) -> (a) : (b))
#define N node[n]
#define O node[1 - n]

/* The kernel's steps. */

inline move_version(x) { x.stat_fresh = 0; x.refresh_fresh = 0 }
inline drop(x, p) { x.uptodate[p] = 0; x.dirty[p] = 0; x.value[p] = 0 }
#define can_launder(x, p) (x.lock[p] == FREE && !(x.dirty[p] && (x.no_write || x.unwritten[p])))
inline launder(x, p) {
  if
  :: x.dirty[p] && p < x.i_size -> file[p] = x.value[p]
  :: else
  fi;
  drop(x, p)
}
inline truncate_page(x, p, from) {
  if
  :: atomic { p >= from && x.lock[p] == FREE -> drop(x, p) }
  :: p < from
  fi
}
inline truncate_pagecache(x, from) { truncate_page(x, 0, from); truncate_page(x, 1, from) }

/* The server's tools. */

inline enter(x, kind) {
  x.high = (x.lowering -> x.expected : x.high);
  x.low = x.expected;
  x.unapplied = 0; x.lowering = 0; x.exposed = 0;
  x.holder = kind
}
inline pin(x, suits, flag) {
  atomic {
    if
    :: x.holder != NOBODY && suits
    :: !x.inode_lock -> x.inode_lock = 1; enter(x, BARRIER)
    fi;
    x.pins++; flag = 1
  }
}
inline unpin(x, flag) {
  x.pins = x.pins - flag; flag = 0;
  if
  :: x.holder == BARRIER && x.pins == 0 -> x.holder = NOBODY; x.inode_lock = 0
  :: else
  fi
}
/* The notification leaves out the READs that are known when it is sent, and waits for the pages of later ones. */
inline evict_page(x, p) {
  if
  :: x.lock[p] == FILLING
  :: atomic { x.lock[p] != FILLING -> x.evicting = variant == DIRECT }
     atomic { can_launder(x, p) -> move_version(x); launder(x, p); x.evicting = 0 }
  fi
}
inline raise(x, to) {
  atomic { x.high = max(x.high, to); x.changing = 1 }
  atomic {
    if
    :: to > x.i_size -> x.i_size = to; move_version(x)
    :: else
    fi
  }
  atomic {
    x.changing = 0; x.low = max(x.low, to);
    x.exposed = x.exposed && to < x.expected; x.expected = max(x.expected, to)
  }
}
proctype overtake(bit n; byte to) {
  atomic {
    if
    :: to > N.i_size -> N.i_size = to; move_version(N)
    :: else
    fi
  }
  atomic { N.lock[to - 1] == FREE -> N.overtaking = 0 }
}
proctype end_refresh(bit n; byte to) {
  truncate_pagecache(N, to);
  N.refreshes--
}
/* Refreshes until a peek shows the size. A refresh that waits for a page is followed by one for the next truncate. */
#define IS_TRUNCATED_AGAIN(x) (size < x.high || (size > x.high && size == announced && mistake != NO_REGROWTH))
inline lower(m, to) {
  node[m].changing = 1;
  !node[m].overtaking;
  do
  :: atomic { node[m].high = max(node[m].high, to); node[m].refresh_fresh = 1 }
     if
     :: atomic {
          node[m].refresh_fresh && !node[m].unstable && node[m].i_size != to ->
          node[m].i_size = to; move_version(node[m]); node[m].refreshes++; run end_refresh(m, to)
        }
        node[m].high = to
     :: else -> node[m].refresh_fresh = 0
     fi;
     if
     :: atomic {
          node[m].refreshes == 0 && node[m].i_size == to ->
          node[m].low = to; node[m].expected = to; node[m].high = to; node[m].changing = 0; node[m].exposed = 0
        }
        break
     :: node[m].refreshes == 0 && node[m].i_size != to
     :: atomic { node[m].refreshes != 0 && IS_TRUNCATED_AGAIN(node[m]) -> to = size }
     fi
  od
}

/* The other node acts on a notice (SizeSync::settle). */
#define READS(m) (reader_on == m || reader_on == BOTH)
#define LOWERS (exact && O.high > target)
#define NEEDS_PIN ((O.unapplied && mistake != NO_BARRIER) || writer_on == 1 - n || (LOWERS && (truncator_on == 1 - n || READS(1 - n))))
#define SUITS_SETTLING (!LOWERS || O.holder == TRUNCATE || O.holder == BARRIER)
#define IS_PINNED (pinned && SUITS_SETTLING)
inline settle() {
  do
  :: mistake == NO_NOTICE -> break
  :: atomic { mistake != NO_NOTICE && !O.mutex -> O.mutex = 1; target = size }
     if
     :: !LOWERS && target <= O.low -> break
     :: atomic { (LOWERS || target > O.low) && NEEDS_PIN && !IS_PINNED -> O.mutex = 0; unpin(O, pinned) }
        pin(O, SUITS_SETTLING, pinned)
     :: (LOWERS || target > O.low) && (!NEEDS_PIN || IS_PINNED) ->
        if
        :: LOWERS && !(pinned && O.holder == TRUNCATE) -> lower(1 - n, target)
        :: (!LOWERS || (pinned && O.holder == TRUNCATE)) && target > O.low -> raise(O, target)
        :: else
        fi;
        break
     fi
  od;
  atomic { O.mutex = 0; unpin(O, pinned); target = 0 }
}

proctype follow_truncate(bit n) {
  byte target;
  bit pinned, exact = 1;
  settle();
  following--
}
/* SizeSync::follow_truncate() */
#define IS_SETTING (O.changing -> O.high == to : O.unapplied && O.expected == to)
#define IS_READING (O.lock[0] == FILLING || O.lock[1] == FILLING)
#define ACKNOWLEDGES (!following || O.holder == WRITE || (IS_SETTING && O.i_size == to && IS_READING))

/* The data glock. A request that the node's mode covers is served during a demotion, which is then repeated. */
/* A racing truncator's handle could be mapped too, although it is not. */
#define HOLDS_WRITE_BACK ((writer_on == 1 - n || (truncator_on == 1 - n && !turns)) && maps && mistake != PINNED_TRUNCATE)
#define MAY_HOLD_READ (O.shrinks && mistake != PINNED_SHRINK)
#define SUITS_EVICTION (O.holder != TRUNCATE || O.yields || !(HOLDS_WRITE_BACK || MAY_HOLD_READ || O.gate))
inline take_glock(mode) {
  do
  :: atomic { N.glock >= mode -> N.users++; N.idle = 0 }
     break
  :: atomic { N.glock < mode && !converting -> converting = 1 }
     do
     :: atomic { O.glock + mode <= EXCLUSIVE -> N.glock = mode; converting = 0 }
        break
     :: atomic { O.glock + mode > EXCLUSIVE && O.users == 0 -> O.idle = 1 }
        if
        :: ((writer_on == 1 - n || HOLDS_WRITE_BACK) && mistake != NO_PIN) || (O.unapplied && mode == EXCLUSIVE) ->
           pin(O, SUITS_EVICTION, pinned)
        :: else
        fi;
        if
        :: mistake != NO_EVICTION && !O.yields && (mode == EXCLUSIVE || writer_on == 1 - n) ->
           evict_page(O, 0); evict_page(O, 1)
        :: else
        fi;
        atomic { O.glock = (O.idle -> EXCLUSIVE - mode : O.glock); O.idle = 0; unpin(O, pinned) }
     od
  od
}

inline resize(to) {
  was_hole[0] = was_hole[0] || (size == 0 && to > 0);
  was_hole[1] = was_hole[1] || (size <= 1 && to > 1);
  file[0] = (to > 0 -> file[0] : 0); truth[0] = (to > 0 -> truth[0] : 0);
  file[1] = (to > 1 -> file[1] : 0); truth[1] = (to > 1 -> truth[1] : 0);
  size = to
}

/* FileChange::finish_with_attributes(), and the rest of fuse_do_setattr(). `own` is the size that a truncate has set. */
inline end_setattr(own) {
  !N.overtaking;
  do
  :: atomic { N.pins == 0 && !N.mutex -> N.mutex = 1; target = size }
     if
     :: target > N.low && target != own -> raise(N, target)
     :: else
     fi;
     if
     :: atomic {
          N.pins == 0 ->
          target = (N.holder == CHMOD && N.low == N.high && target < N.low -> N.low : target);
          N.lowering = N.high > target; N.exposed = (N.low != target || N.high != target) && !N.unstable;
          N.low = min(N.low, target); N.high = max(N.high, target); N.expected = target;
          N.unapplied = 1; N.holder = NOBODY; N.mutex = 0; N.gate = 0; N.yields = 0
        }
        break
     :: atomic { N.pins != 0 -> N.mutex = 0 }
     fi
  od;
  if
  :: atomic { N.i_size == target -> move_version(N); N.no_write = 0 }
  :: atomic { N.i_size != target -> N.i_size = target; move_version(N); N.no_write = 0 }
     truncate_pagecache(N, target);
     atomic { can_launder(N, 0) -> launder(N, 0) }
     atomic { can_launder(N, 1) -> launder(N, 1) }
  fi;
  atomic { N.unstable = 0; N.inode_lock = 0; target = 0 }
}

/* Locks the page and makes it up to date (CachedFile::read_into_pages). */
#define IS_FALSE_EOF (page >= size && N.high > page && mistake != SHORT_READ)
#define PASSES_GROWTH \
  (variant == DIRECT && writer_on == n && maps && page < size && page >= N.low && \
   (N.holder == WRITE || N.exposed) && !N.evicting)
#define MAY_FILL (!N.unwritten[page] && !N.gate)
#define READ_MODE (writer_on == n -> EXCLUSIVE : SHARED)
inline get_page() {
  atomic { N.lock[page] == FREE -> N.lock[page] = LOCKED }
  if
  :: N.uptodate[page]
  :: else ->
     N.lock[page] = FILLING;
     do
     :: MAY_FILL ->
        take_glock(READ_MODE);
        if
        :: atomic {
             MAY_FILL && !IS_FALSE_EOF && !PASSES_GROWTH ->
             N.value[page] = file[page]; N.uptodate[page] = 1; N.lock[page] = LOCKED; N.users--
           }
           break
        :: atomic { !(MAY_FILL && !IS_FALSE_EOF && !PASSES_GROWTH) -> N.users-- }
        fi;
        do
        :: !IS_FALSE_EOF && !PASSES_GROWTH -> break
        :: atomic { N.lowering && N.i_size == N.expected -> N.high = N.expected; N.lowering = 0 } /* a peek */
        :: atomic { N.exposed && !N.changing && N.i_size == N.expected -> N.low = N.expected; N.exposed = 0 }
        :: atomic {
             PASSES_GROWTH && N.holder == NOBODY && !N.unapplied && !N.overtaking && N.i_size != N.expected &&
             mistake != NO_OVERTAKING ->
             N.overtaking = 1; run overtake(n, N.expected)
           }
        od
     od
  fi
}

/* A direct write drops its page before its request, and again before it raises i_size. */
inline drop_written_page() {
  if
  :: atomic { variant == DIRECT && can_launder(N, page) -> launder(N, page) }
  :: variant != DIRECT
  fi
}

proctype writer(bit n) {
  byte page, target, left = writes;
  bit pinned, exact;
  do
  :: left == 0 -> break
  :: atomic { left != 0 && !(turns && truncating) -> changing_calls++; storing = turns; select(page : 0 .. 1) }
     if
     :: atomic { !N.inode_lock -> N.inode_lock = 1; N.unstable = variant != DIRECT && page >= N.i_size } /* write(2) */
        if
        :: variant == DIRECT -> drop_written_page()
        :: atomic { variant != DIRECT && N.lock[page] == FREE -> N.value[page] = 1 + left; N.uptodate[page] = 1 }
        fi;
        atomic { enter(N, WRITE); N.unwritten[page] = 1 }
        atomic {
          variant != DIRECT || N.lock[page] != LOCKED ->
          if
          :: variant == DIRECT -> drop(N, page)
          :: else
          fi
        }
        take_glock(EXCLUSIVE);
        atomic {
          target = size; was_hole[0] = was_hole[0] || size < page; size = max(size, page + 1);
          file[page] = 1 + left; truth[page] = 1 + left; N.unwritten[page] = 0;
          N.high = (size != target -> max(N.high, size) : N.high); N.users--
        }
        if
        :: target <= page -> settle()
        :: else
        fi;
        atomic {
          N.pins == 0 ->
          N.exposed = variant == DIRECT && page >= N.expected;
          N.holder = NOBODY; N.high = max(N.high, page + 1); N.expected = max(N.expected, page + 1); target = 0
        }
        drop_written_page();
        atomic { N.i_size = max(N.i_size, page + 1); move_version(N); N.unstable = 0; N.inode_lock = 0 }
     :: atomic { maps && !truncating && page < size -> storing = 1; assert(page < N.i_size) } /* a store through a mapping */
        get_page();
        atomic { N.value[page] = 1 + left; truth[page] = 1 + left; N.dirty[page] = 1; N.lock[page] = FREE }
     fi;
     atomic { changing_calls--; storing = 0; left--; page = 0 }
  od
}

/* Within i_size such a write releases the inode lock when it is submitted, and its reply cannot raise i_size. */
proctype aio_writer(bit n) {
  bit pinned;
  if
  :: atomic { !N.inode_lock && N.i_size == 0 }
  :: atomic { !N.inode_lock && N.i_size != 0 -> changing_calls++; N.aio = 1; N.unwritten[0] = 1 }
     atomic { N.lock[0] != LOCKED -> drop(N, 0) }
     take_glock(EXCLUSIVE);
     atomic { assert(size != 0); file[0] = 2; truth[0] = 2; N.unwritten[0] = 0; N.users--; N.aio = 0; changing_calls-- }
  fi
}

/* FileChange::prepare_others() and Shrinks::hold(). Where writers take turns it may always fail. */
inline empty_page(p) { atomic { N.lock[p] != LOCKED && !N.dirty[p] -> drop(N, p) } }
inline prepare_other() {
  atomic { N.pins == 0 -> N.gate = 1 } /* it lets a running eviction finish */
  if
  :: mistake != NO_ADVANCE_NOTICE && !N.dirty[0] && !N.dirty[1] ->
     empty_page(0); empty_page(1);
     N.yields = 1;
     !N.aio || mistake == NO_DRAINING;
     pin(O, O.holder == BARRIER, prepared);
     !O.aio || mistake == NO_DRAINING;
     !O.overtaking
  :: turns || mistake == NO_ADVANCE_NOTICE -> N.gate = 0
  fi
}
/* The survivor's lock manager recovers the glock, and a dead node acknowledges everything (Shrinks::senders_left()). */
inline die_or_not() {
  if
  :: atomic { variant == DEATH -> dead = 1; N.yields = 1 }
     if
     :: mistake != UNNOTICED_DEATH -> settle(); atomic { unpin(O, prepared) }
     :: else
     fi;
     atomic { truncating = 0; changing_calls--; goto ended }
  :: skip
  fi
}

#define MUST_PREPARE(from) (to < from || (to > from && mistake != UNPREPARED_GROWTH))
proctype truncator(bit n) {
  byte to, target, left = (variant == TWICE -> 2 : 1);
  bit pinned, prepared, exact = 1;
  do
  :: left == 0 -> break
  :: atomic { left != 0 && !storing -> truncating = 1; changing_calls++; select(to : 0 .. 2) }
     atomic { !N.inode_lock -> N.inode_lock = 1; N.no_write = 1; N.unstable = 1 }
     atomic { enter(N, TRUNCATE); N.shrinks = to < N.high }
     !N.overtaking;
     if
     :: MUST_PREPARE(N.high) -> prepare_other(); die_or_not(); take_glock(EXCLUSIVE)
     :: else ->
        take_glock(EXCLUSIVE);
        if
        :: MUST_PREPARE(size) -> N.users--; prepare_other(); take_glock(EXCLUSIVE)
        :: else
        fi
     fi;
     atomic { target = size; resize(to); N.high = (to != target -> max(N.high, to) : N.high); N.users-- }
     die_or_not();
     if
     :: atomic { prepared -> to = (to != target -> to : 3) }
        settle();
        atomic { unpin(O, prepared) }
     :: atomic { !prepared && to != target -> following++; announced = to; run follow_truncate(n) }
        atomic { ACKNOWLEDGES -> announced = 3 }
     :: !prepared && to == target -> to = 3
     fi;
     end_setattr(to);
     atomic { truncating = 0; changing_calls--; to = 0; left-- }
  od;
ended:
  skip
}

proctype chmod(bit n) {
  byte target;
  atomic { !N.inode_lock -> N.inode_lock = 1 }
  atomic { enter(N, CHMOD) }
  end_setattr(3)
}

/* KernelCaches::tell() and fuse_change_attributes() */
proctype stat(bit n) {
  byte told;
  N.stat_fresh = 1;
  atomic {
    told = size;
    if
    :: mistake == RESIZING_REPLY
    :: mistake != RESIZING_REPLY && !N.exposed && !N.changing && size >= N.expected -> told = N.expected
    :: else -> move_version(N)
    fi
  }
  if
  :: atomic { N.stat_fresh && !N.unstable && N.i_size != told -> N.i_size = told; move_version(N) }
     truncate_pagecache(N, told)
  :: else -> N.stat_fresh = 0
  fi
}

/* A read that asks for no attributes, as splice(2) and a page fault do. Beside a direct writer it also takes the page
 * that contains the EOF, of which the model's sizes know nothing. */
proctype reader(bit n) {
  byte page;
  bit pinned;
  atomic { select(page : 0 .. 1) }
  if
  :: page < N.i_size + (variant == DIRECT) ->
     get_page();
     atomic {
       assert(page >= N.i_size || N.value[page] != 0 || was_hole[page]); /* no invented zeros */
       N.lock[page] = FREE
     }
  :: else
  fi
}

/* A direct read of the second page, on the node that is not n. No later call may find the former EOF (SizeSync::show). */
proctype direct_reader(bit n) {
  byte target;
  bit pinned, exact;
  if
  :: size == 2 ->
     if
     :: O.i_size < 2 && mistake != EARLY_DIRECT_READ -> settle()
     :: else
     fi;
     assert(O.i_size == 2)
  :: else
  fi
}

#define is_stored(p) (node[0].dirty[p] || node[1].dirty[p] || file[p] == truth[p])
#define is_current(x, p) (!x.uptodate[p] || x.value[p] == truth[p])
#define is_right(p) (p >= size || (is_stored(p) && is_current(node[0], p) && is_current(node[1], p)))
#define HAS_SIZE(m) (node[m].i_size == size || (dead && truncator_on == m))
/* A write that races with a truncate may return before its node has followed that. */
#define SIZES_ARE_RIGHT ((HAS_SIZE(0) && HAS_SIZE(1)) || (following && !turns))

#define start(role, on) if :: on != ABSENT -> run role(on) :: else fi

init {
  atomic {
    c_code {
      int roles[9] = {0};
      sscanf(getenv("ROLES"), "%d %d %d %d %d %d %d %d %d", roles, roles + 1, roles + 2, roles + 3, roles + 4, roles + 5,
             roles + 6, roles + 7, roles + 8);
      now.writer_on = roles[0]; now.truncator_on = roles[1]; now.stat_on = roles[2]; now.chmod_on = roles[3];
      now.reader_on = roles[4]; now.writes = roles[5]; now.turns = roles[6]; now.variant = roles[7];
      now.mistake = roles[8];
    };
    file[0] = 1; truth[0] = 1;
    if :: maps = writer_on != ABSENT :: skip fi;
    if
    :: variant == AIO -> run aio_writer(writer_on)
    :: else -> start(writer, writer_on)
    fi;
    start(truncator, truncator_on); start(stat, stat_on); start(chmod, chmod_on);
    if
    :: reader_on == BOTH -> run reader(0); run reader(1)
    :: reader_on != BOTH -> start(reader, reader_on)
    :: variant == DIRECT && truncator_on == ABSENT && reader_on < ABSENT -> run direct_reader(1 - reader_on)
    fi
  }
  /* While no call changes the file, both kernels have its size, no write is lost, and no page is stale. */
end:
  atomic {
    changing_calls == 0 && !(SIZES_ARE_RIGHT && is_right(0) && is_right(1)) ->
    assert(SIZES_ARE_RIGHT);
    assert(is_right(0) && is_right(1))
  }
}
