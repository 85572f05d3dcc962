import com.google.gson.JsonObject;
import io.microraft.MembershipChangeMode;
import io.microraft.Ordered;
import io.microraft.QueryPolicy;
import io.microraft.RaftConfig;
import io.microraft.RaftEndpoint;
import io.microraft.RaftNode;
import io.microraft.RaftNodeStatus;
import io.microraft.exception.CannotReplicateException;
import io.microraft.exception.NotLeaderException;
import io.microraft.impl.RaftNodeImpl;
import io.microraft.model.groupop.UpdateRaftGroupMembersOp;
import java.util.ArrayList;
import java.util.Collection;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.TreeMap;
import java.util.concurrent.CompletableFuture;

/** One node, from an init to the next. Only its reported state comes from MicroRaft's internals. */
final class Node {
    /** A follower looks once a second whether its leader has been silent for two. */
    private static final int ELECTION_TIMEOUT_MS = 3000;
    private static final Map<String, MembershipChangeMode> CHANGES = Map.of(
            "add_voter", MembershipChangeMode.ADD_OR_PROMOTE_TO_FOLLOWER,
            "add_learner", MembershipChangeMode.ADD_LEARNER,
            "remove", MembershipChangeMode.REMOVE_MEMBER);

    private final Scheduler scheduler = new Scheduler();
    private final Store store = new Store();
    private final Io io;
    private final RaftNodeImpl raft;
    private String reported;

    Node(JsonObject init, long nowMs) {
        var name = init.get("node_id").getAsString();
        var entries = init.get("snapshot_entries");
        scheduler.nowMs = nowMs;
        io = new Io(name);
        var disk = new Disk(io);
        var config = RaftConfig.newBuilder()
                .setLeaderHeartbeatPeriodSecs(1)
                .setLeaderHeartbeatTimeoutSecs(2)
                .setCommitCountToTakeSnapshot(entries.isJsonNull() ? 5000 : entries.getAsInt());
        var builder = RaftNode.newBuilder().setGroupId("group").setConfig(config.build())
                .setExecutor(scheduler).setClock(scheduler).setTransport(io).setStore(disk)
                .setStateMachine(store).setRandom(new Random(init.get("seed").getAsLong()));
        var restored = disk.restore(init.getAsJsonObject("stored"));
        if (restored == null) {
            var voters = new ArrayList<RaftEndpoint>();
            for (var voter : init.getAsJsonArray("voters")) {
                voters.add(new Io.Endpoint(voter.getAsString()));
            }
            builder.setLocalEndpoint(new Io.Endpoint(name)).setInitialGroupMembers(voters);
        } else {
            builder.setRestoredState(restored);
        }
        raft = (RaftNodeImpl) builder.build();
    }

    /** Handles an input, and returns the lines of output. */
    String step(String source, JsonObject body, long nowMs) {
        scheduler.nowMs = nowMs;
        var type = body.get("type").getAsString();
        if (type.equals("init")) {
            var quorums = Io.object("4", Io.object("election", 3, "commit", 2));
            io.write(source, Io.object("type", "init_ok", "lockstep", 1,
                    "election_timeout", ELECTION_TIMEOUT_MS, "quorums", quorums));
            raft.start();
        } else if (source.startsWith("c")) {
            request(type, body).whenComplete((result, error) -> {
                var response = error == null ? success(type, result) : failure(error);
                response.put("in_reply_to", body.get("msg_id"));
                io.write(source, response);
            });
        } else if (!type.equals("tick")) {
            raft.handle(Io.decode(body.get("raft").getAsString()));
        }
        var idle = Io.object("type", "idle", "wake", scheduler.runDueTasks());
        var state = Io.JSON.toJsonTree(state());
        if (!state.toString().equals(reported)) {
            reported = state.toString();
            idle.put("state", state);
        }
        io.write("lab", idle);
        return io.takeOutput();
    }

    private CompletableFuture<? extends Ordered<?>> request(String type, JsonObject body) {
        if (type.equals("read")) {
            return raft.query(
                    body.toString(), QueryPolicy.LINEARIZABLE, Optional.empty(), Optional.empty());
        } else if (!body.has("node")) {
            return raft.replicate(body.toString());
        }
        var target = new Io.Endpoint(body.get("node").getAsString());
        if (type.equals("transfer")) {
            return raft.transferLeadership(target);
        }
        long index = raft.getCommittedMembers().getLogIndex();
        return raft.changeMembership(target, CHANGES.get(type), index);
    }

    @SuppressWarnings("unchecked")
    private static Map<String, Object> success(String type, Ordered<?> result) {
        return result.getResult() instanceof Map<?, ?> response
                ? (Map<String, Object>) response : Io.object("type", type + "_ok");
    }

    private static Map<String, Object> failure(Throwable error) {
        boolean hasNoEffect = error instanceof NotLeaderException
                || error instanceof CannotReplicateException
                || error instanceof IllegalArgumentException;
        var text = error.getClass().getSimpleName();
        return Io.object("type", "error", "code", hasNoEffect ? 11 : 13, "text", text);
    }

    private Map<String, Object> state() {
        var state = raft.state();
        var log = state.log();
        var entries = new ArrayList<Object>();
        for (long index = log.snapshotIndex() + 1; index <= log.lastLogOrSnapshotIndex(); index++) {
            var entry = log.getLogEntry(index);
            var command = entry.getOperation() instanceof UpdateRaftGroupMembersOp change
                    ? change.getMode() + " " + change.getEndpoint().getId() : entry.getOperation();
            entries.add(Io.object("term", entry.getTerm(), "command", command));
        }
        var matches = new TreeMap<Object, Long>();
        if (state.leaderState() != null) {
            state.leaderState().getFollowerStates()
                    .forEach((follower, it) -> matches.put(follower.getId(), it.matchIndex()));
        }
        var voters = names(state.votingMembers());
        var learners = names(state.members()).stream().filter(it -> !voters.contains(it)).toList();
        var vote = state.votedEndpoint();
        return Io.object("role", role(), "term", state.term(),
                "voted_for", vote == null ? null : vote.getId(),
                "commit_index", state.commitIndex(), "last_applied", state.lastApplied(),
                "state_machine", store.values, "log", entries, "match_index", matches,
                "snapshot_index", log.snapshotIndex(),
                "snapshot_term", log.snapshotEntry().getTerm(),
                "configuration", Io.object("voters", voters, "learners", learners));
    }

    private String role() {
        if (raft.getStatus() == RaftNodeStatus.TERMINATED) {
            return "follower";
        }
        return switch (raft.state().role()) {
            case LEADER -> "leader";
            case CANDIDATE -> "candidate";
            case FOLLOWER, LEARNER ->
                    raft.state().preCandidateState() == null ? "follower" : "precandidate";
        };
    }

    private static List<Object> names(Collection<RaftEndpoint> endpoints) {
        return endpoints.stream().map(RaftEndpoint::getId).toList();
    }
}
