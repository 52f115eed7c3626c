#!/usr/bin/env python3
"""A cluster moves from an earlier release to this build, and back, one node at a time. A release whose protocol is
retired cannot share a cluster with this build, but they can use one volume in turns.

CORRAL_RELEASE_TOOLS names the directory of that release's programs. `test/run upgrades` builds each release and sets
it."""

import contextlib
import mmap
import os
import unittest

import support
from cluster import ClusterTest, LunTest, Node, read, status, write
from handover import counting, upgrade
from lock_stories import User
from support import run, tool, wait_until

RELEASE = os.environ.get("CORRAL_RELEASE_TOOLS", "")


def released(name: str) -> str:
    return os.path.join(RELEASE, name)


OLD, NEW = released("mount.corral"), tool("mount.corral")
VERSION = run(OLD, "--version").stdout.split()[1] if RELEASE else ""
IS_RETIRED = VERSION.startswith(("0.1.", "0.2.", "0.3."))
HAS_HANDOVER = not VERSION.startswith("0.1.")


@unittest.skipUnless(RELEASE, "CORRAL_RELEASE_TOOLS is not set")
class OnFile(ClusterTest):
    def prepare(self) -> None:
        """The volume comes from the earlier release, too."""
        run(released("mkfs.corral"), "-q", "-O", "-t", "test:cluster", "-j", "3", "-J", "8", self.image)
        super().prepare()

    def mount(self, node: Node, program: str) -> Node:
        node.command = [program if word in (OLD, NEW) else word for word in node.command]
        node.start()
        wait_until(node.ready, f"{node.name} mounts with {program}", 90)
        self.check_program(node, program)
        return node

    def mount_old_cluster(self) -> list[Node]:
        return [self.mount(self.new_node(), OLD) for _ in range(self.nodes_count)]

    def check_program(self, node: Node, program: str) -> None:
        assert node.process is not None
        self.assertTrue(os.path.samefile(f"/proc/{node.pid}/exe", program), f"{node.name} runs {program}")

    def lock_user(self, node: Node) -> User:
        user = User(self, node.path("lock"))
        user.answer()
        return user

    def check_coherence(self) -> None:
        for writer in self.nodes:
            contents = os.urandom(100_000)
            write(writer.path("shared"), contents)
            for reader in self.nodes:
                self.assertTrue(read(reader.path("shared")) == contents, f"{reader.name} reads from {writer.name}")

    def check_no_recovery(self) -> None:
        said = "".join(node.said() for node in self.nodes)
        self.assertNotIn("recovered node", said)
        self.assertNotRegex(said, '"blocks_replayed":[1-9]')

    def finish(self) -> None:
        self.umount_all()
        for fsck in (tool("fsck.corral"), released("fsck.corral")):
            run(fsck, "-n", self.image)

    def test_upgrade_and_back(self) -> None:
        nodes = self.mount_old_cluster()
        if IS_RETIRED:
            self.move_all_at_once()
        else:
            self.move_one_by_one(nodes)
        self.check_no_recovery()
        self.finish()

    @unittest.skipIf(IS_RETIRED, "that release shares no cluster with this build")
    def test_settings_and_queries_beside_an_older_member(self) -> None:
        corral = tool("corral")
        run(released("corral"), "config", "set", self.bystander(), "mount-options", "lockholders=kill,nocpu_affinity")
        old, new = self.mount(self.new_node(), OLD), self.mount(self.new_node(), NEW)
        self.assertIn("nocpu_affinity", run(corral, "status", new.root).stdout)
        for node in (old, new):
            for words in map(str.split, ("top --cluster -b", "locks --cluster", "df --deleted")):
                self.assertNotIn("Missing", run(corral, *words, node.root).stdout)
        changed = run(corral, "config", "set", self.bystander(), "failure-timeout", "30s")
        self.assertIn(f"in effect on {old.name}, {new.name}", changed.stdout)
        self.finish()

    @unittest.skipIf(IS_RETIRED, "that release cannot hand a mount over to this build")
    def test_listings_continue_across_an_upgrade(self) -> None:
        node = self.mount(self.new_node(), OLD)
        names = [f"{number:0200}" for number in range(500)]
        for name in names:
            write(node.path(name), b"")
        # The first stream fills the kernel's cache, and the second bypasses it.
        with os.scandir(node.root) as first, os.scandir(node.root) as second:
            begun = [(stream, [next(stream).name]) for stream in (first, second)]
            upgrade(node.root, "--program", NEW)
            self.check_program(node, NEW)
            for stream, seen in begun:
                self.assertEqual(sorted(seen + [entry.name for entry in stream]), names)
        self.assertEqual(sorted(os.listdir(node.root)), names)
        self.finish()

    @unittest.skipUnless(IS_RETIRED, "that release shares a cluster with this build")
    def test_commands_beside_a_retired_member(self) -> None:
        corral = tool("corral")
        old = self.mount(self.new_node(), OLD)
        said = run(corral, "status", self.bystander(), check=False).stdout
        self.assertIn(f"node {old.name} runs an older release, 0.3.0 or older: upgrade all older nodes", said)
        refused = run(corral, "config", "set", self.bystander(), "failure-timeout", "9s", check=False)
        self.assertIn(f"node {old.name} runs release 0.3.0 or older", refused.stderr)
        advice = "upgrade it to release 0.4.0 first"
        self.assertIn(advice, run(NEW, "-o", "remount,noatime", self.image, old.root, check=False).stderr)
        # Release 0.1.0 replies only if it runs services, as it does in service_upgrade.py.
        if HAS_HANDOVER:
            self.assertIn(advice, run(corral, "service", "stop", "--mount", old.root, "app", check=False).stderr)
        self.finish()

    @unittest.skipUnless(IS_RETIRED and HAS_HANDOVER, "that release is not retired, or has no handover")
    def test_a_lone_node_is_handed_over_in_neither_direction(self) -> None:
        """No member's protocol stands in the way, and the handover versions are equal."""
        node = self.new_node()
        for running, corral, program, advice in ((OLD, released("corral"), NEW, "upgrade it to release 0.4.0 first"),
                                                 (NEW, tool("corral"), OLD, "unmount and mount again")):
            self.mount(node, running)
            with open(node.path("open"), "wb", buffering=0) as file:
                done = run(corral, "upgrade", "--program", program, node.root, check=False)
                self.assertEqual(done.returncode, 8, done.stderr)
                self.assertIn(advice, done.stderr)
                self.check_program(node, running)
                file.write(b"goes on")
            self.assertEqual(read(node.path("open")), b"goes on")
            node.umount()
        self.check_no_recovery()
        self.finish()

    def check_join_is_refused(self, node: Node, program: str) -> None:
        done = run(*(program if word in (OLD, NEW) else word for word in node.command), check=False)
        self.assertNotEqual(done.returncode, 0)
        if program == NEW:
            steps = "0.4.0" if HAS_HANDOVER else "0.3.0 and then 0.4.0"
            advice = f"to release {steps} first, or unmount the volume everywhere"
            self.assertIn(advice, done.stderr)
            self.assertIn(advice, " ".join(run(tool("corral"), "doctor", self.bystander(), check=False).stdout.split()))
        else:
            self.assertRegex(done.stderr, rf"too old .* install the release of node \S+ on node {node.name}")

    def move_all_at_once(self) -> None:
        first, *others = self.nodes
        for program in (NEW, OLD):
            first.umount()
            with counting([other.path(f"log-{program == NEW}") for other in others]):
                self.check_join_is_refused(first, program)
            contents = os.urandom(100_000)
            write(others[0].path("kept"), contents)
            self.finish()
            for node in self.nodes:
                self.assertTrue(read(self.mount(node, program).path("kept")) == contents)
            self.check_coherence()

    def move_one_by_one(self, nodes: list[Node]) -> None:
        write(nodes[0].path("lock"), b"")
        for turn, program in enumerate((NEW, OLD)):
            for node in nodes:
                others = [other for other in nodes if other is not node]
                holder = self.lock_user(others[0])
                self.assertEqual(holder.ask("flock exclusive"), "ok")
                with counting([other.path(f"log-{turn}-{node.name}") for other in others]):
                    node.umount()
                    self.mount(node, program)
                rival = self.lock_user(node)
                self.assertEqual(rival.ask("flock shared now"), "EAGAIN")
                holder.end()
                self.assertEqual(rival.ask("flock shared"), "ok")
                rival.end()
                self.check_coherence()

    def test_each_release_recovers_the_other(self) -> None:
        if IS_RETIRED:
            self.recover_at_mount()
        else:
            self.recover_as_member()
        self.finish()

    def recover_at_mount(self) -> None:
        node = self.mount(self.new_node(), OLD)
        for program in (NEW, OLD):
            name = node.name
            write(node.path(name), b"synced", sync=True)
            node.kill()
            node = self.mount(self.new_node(), program)
            self.wait_for_recovery(node)
            self.assertEqual(read(node.path(name)), b"synced")

    def recover_as_member(self) -> None:
        old, new = self.mount(self.new_node(), OLD), self.mount(self.new_node(), NEW)
        for victim, program, survivor in ((new, NEW, old), (old, OLD, new)):
            write(victim.path(victim.name), b"synced", sync=True)
            victim.kill()
            self.wait_for_recovery(survivor)
            self.assertEqual(read(survivor.path(victim.name)), b"synced")
            self.mount(victim, program)
        self.check_coherence()

    def test_record_of_damage(self) -> None:
        new = self.mount(self.new_node(), NEW)
        write(new.path("victim"), b"lost")
        inode = os.stat(new.path("victim")).st_ino
        new.umount()
        with open(self.image, "r+b") as image:
            os.pwrite(image.fileno(), bytes(4096), inode * 4096)
        old = self.mount(self.new_node(), NEW if IS_RETIRED else OLD)
        self.mount(new, NEW)
        run(tool("corral"), "scrub", "--repair", new.root, check=False)
        self.assertEqual(os.listdir(old.root), [])
        self.assertTrue(status(new.root)[1]["damage"]["has_leftovers"])
        old.umount()
        if IS_RETIRED:
            new.umount()
            self.mount(new, OLD)
        self.mount(old, OLD)
        self.check_coherence()
        self.check_no_recovery()
        for node in self.nodes:
            node.umount()
        self.assertEqual(run(released("fsck.corral"), "-f", "-y", self.image, check=False).returncode, 1)
        self.finish()

    def test_upgrade_without_unmounting(self) -> None:
        self.mount_old_cluster()
        if IS_RETIRED:
            self.check_refusal()
        else:
            self.check_handovers()
        self.check_no_recovery()
        self.finish()

    def check_profile(self, profile: str, options: str) -> None:
        """Both ways to upgrade, on a volume for which the earlier release has stored the profile."""
        if IS_RETIRED:
            self.skipTest("that release has no profiles")
        run(released("corral"), "config", "set", self.bystander(), "mount-options", profile)
        nodes = self.mount_old_cluster()
        self.check_handovers()
        self.move_one_by_one(nodes)
        upgrade(nodes[0].root, "--program", NEW)
        self.assertRegex(run(tool("corral"), "status", nodes[0].root).stdout,
                         rf"{nodes[0].name}.*: release .*, options {options}\n")
        self.check_no_recovery()
        self.finish()

    def test_profile_database(self) -> None:
        self.check_profile("database", "defaults")

    def test_profile_files(self) -> None:
        self.check_profile("files", "defaults")

    def test_profile_vm(self) -> None:
        self.check_profile("vm", ".*onloss=wait.*")

    def check_refusal(self) -> None:
        """The mount of a retired release continues."""
        for options in ((), ("--program", NEW)):
            done = run(tool("corral"), "upgrade", *options, self.nodes[0].root, check=False)
            self.assertEqual(done.returncode, 8, done.stderr)
            self.assertIn("to release 0.4.0 first", done.stderr)
        self.check_program(self.nodes[0], OLD)
        self.check_coherence()

    def incarnations(self) -> list[int]:
        return [node["incarnation"] for node in status(self.nodes[0].root)[1]["cluster"]["nodes"]]

    def check_handovers(self) -> None:
        one, two, three = self.nodes
        for name, contents in (("file", bytes(8192)), ("unlinked", b"still here"), ("lock", b"")):
            write(one.path(name), contents)
        holder, waiter, rival = (self.lock_user(node) for node in self.nodes)
        self.assertEqual((holder.ask("set process write 0 10"), holder.ask("flock exclusive")), ("ok", "ok"))
        waiter.begin("wait process write 0 5")
        self.assertTrue(waiter.waits())
        incarnations = self.incarnations()
        with contextlib.ExitStack() as files:
            file = files.enter_context(open(one.path("file"), "r+b", buffering=0))
            mapped = files.enter_context(mmap.mmap(file.fileno(), 8192))
            unlinked = files.enter_context(open(one.path("unlinked"), "rb", buffering=0))
            os.unlink(two.path("unlinked"))
            files.enter_context(counting([node.path("log") for node in self.nodes]))
            for program in (NEW, OLD):
                for node in self.nodes:
                    stored, written = os.urandom(8), os.urandom(8)
                    mapped[:8] = stored
                    upgrade(node.root, "--program", program)
                    self.check_program(node, program)
                    os.pwrite(file.fileno(), written, 8)
                    self.assertEqual(read(three.path("file"))[:16], stored + written)
                    self.assertEqual(os.pread(unlinked.fileno(), 20, 0), b"still here")
                    self.assertEqual(rival.ask("flock shared now"), "EAGAIN")
                    self.assertEqual(rival.ask("set process read 9 1"), "EAGAIN")
                    self.assertTrue(waiter.waits())
                    self.check_coherence()
        self.assertEqual(self.incarnations(), incarnations)
        holder.end()
        self.assertEqual((waiter.answer(), rival.ask("flock shared")), ("ok", "ok"))
        waiter.end()
        rival.end()


class OnLun(OnFile, LunTest):
    pass


if __name__ == "__main__":
    support.main()
