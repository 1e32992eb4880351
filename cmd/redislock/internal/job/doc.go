// Package job runs a command so that it cannot outlive a lease.
//
// These processes cooperate:
//
//	supervisor      the caller; holds the lock and reports each renewal
//	├─ guard        ends the job before the lease ends
//	│  ├─ starter   becomes the command once the lock is held
//	│  └─ bystander no terminal; detects signals sent to every process
//	└─ witness      on a terminal; detects signals sent to the whole group
//
// The job is the command and those of its descendants that do not call setsid.
//
// The guard has its own session and never talks to Redis or writes to a
// standard stream, so whatever kills, stops or blocks the supervisor leaves it
// running. If the guard dies instead, the supervisor kills the job.
//
// The command must inherit the caller's session. If the guard forked it, the
// guard could leave that session only afterwards, and an early Ctrl-Z would stop
// them both. So it forks the starter and leaves before the lock is requested.
//
// On a terminal the command stays in the caller's process group, as it does
// under flock(1). A terminal has only one foreground group, so a separate group
// would take the keyboard from the rest of a pipeline or script. Without a
// terminal the command leads a new group, which can be signaled atomically.
package job
