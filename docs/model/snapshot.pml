/* One chunk of a snapshot (docs/internals/SNAPSHOTS.md). A member and a joining node overwrite it, and either may give
   up on the server at any moment. A read of the view that succeeds must return what the chunk held at the cut.

   There is no clock, so every step can be delayed for ever, which also covers the death of any process. PLANT selects
   a mistake. */

#define NO_RECORD 1        /* a writer gives up without overwriting the record */
#define EARLY_CHECK 2      /* the reader looks at the record before it reads the disk */
#define NO_RECHECK 3       /* the reader looks at the store only before it reads the disk */
#define BLIND_JOINER 4     /* a joining node ignores the flag in the server's slot */
#define LATE_FLAG 5        /* the server reads the slots before it sets its flag */
#define NO_DRAIN 6         /* a node confirms the cut with a write in flight */
#define LATE_RECORD 7      /* the server writes the record after the cut */
#define SECOND_COPY 8      /* the server saves a chunk again for the second writer */

#define NONE 0
#define UNKNOWN 1          /* it has seen the flag, and has not been asked to follow */
#define KNOWN 2

byte disk, at_cut, store;
bit saved, record_runs, flag, is_cutting, is_taken;
bit may_write[2];          /* listed, and not asked to follow yet */
bit has_slot[2], asked_to_follow[2], confirmed[2], in_flight[2], asks[2], released[2], told_over[2];
byte follows[2];

/* Node 0 is a member from the start. */
active [2] proctype writer() {
  byte me = _pid, turn, followed;
  has_slot[me] = 1;
  atomic {
    if
    :: me == 1 && flag && follows[me] == NONE && PLANT != BLIND_JOINER -> follows[me] = UNKNOWN
    :: else
    fi
  }
  do
  :: turn == 2 -> break
  :: atomic { turn < 2 && (follows[me] == NONE || released[me]) -> in_flight[me] = 1 }
     atomic { disk = disk + 1; in_flight[me] = 0; turn++ }
  :: atomic { turn < 2 && follows[me] != NONE && !released[me] -> followed = follows[me]; asks[me] = 1 }
     if
     :: released[me] || follows[me] != followed
     :: true ->                                           /* it gives up */
        if
        :: PLANT != NO_RECORD -> record_runs = 0
        :: else
        fi
        atomic {
          if
          :: follows[me] == followed -> follows[me] = NONE
          :: else
          fi
        }
     fi
  od
}

/* A node's link, on which "over" cannot overtake "follow". */
active [2] proctype receiver() {
  byte me = _pid - 2;
end:
  do
  :: atomic { told_over[me] -> told_over[me] = 0; follows[me] = NONE }
  :: atomic { asked_to_follow[me] && !told_over[me] -> asked_to_follow[me] = 0; follows[me] = KNOWN }
     !in_flight[me] || PLANT == NO_DRAIN;
     confirmed[me] = 1
  od
}

active proctype cutter() {
  bit awaited[2];
  has_slot[0];
  flag = (PLANT != LATE_FLAG);
  record_runs = (PLANT != LATE_RECORD);
  is_cutting = 1;
  awaited[0] = has_slot[0];
  awaited[1] = has_slot[1];
  flag = 1;
  atomic { may_write[0] = awaited[0]; may_write[1] = awaited[1] }
  atomic { may_write[0] = 0; may_write[1] = 0 }
  asked_to_follow[0] = awaited[0];
  asked_to_follow[1] = awaited[1];
  atomic { confirmed[0] == awaited[0] && confirmed[1] == awaited[1] -> at_cut = disk; is_taken = 1 }
  if
  :: PLANT == LATE_RECORD -> record_runs = 1
  :: else
  fi
}

active proctype server() {
  byte node, value;
end:
  do
  :: atomic { asks[0] && (!is_cutting || may_write[0]) -> asks[0] = 0; told_over[0] = 1 }
  :: atomic { asks[1] && (!is_cutting || may_write[1]) -> asks[1] = 0; told_over[1] = 1 }
  :: is_taken && (asks[0] || asks[1]) ->
     atomic {
       if
       :: asks[0] -> node = 0
       :: asks[1] -> node = 1
       fi
       asks[node] = 0
     }
     if
     :: !saved || PLANT == SECOND_COPY -> value = disk; atomic { store = value; saved = 1; value = 0 }
     :: else
     fi
     released[node] = 1
  od
}

active proctype reader() {
  byte value;
  bit is_valid;
  is_taken;
  if
  :: PLANT == EARLY_CHECK -> is_valid = record_runs
  :: else
  fi
  if
  :: saved -> value = store
  :: else ->
     value = disk;
     if
     :: saved && PLANT != NO_RECHECK -> value = store
     :: else
     fi
  fi
  if
  :: PLANT != EARLY_CHECK -> is_valid = record_runs
  :: else
  fi
  assert(!is_valid || value == at_cut)
}
