import com.google.gson.JsonObject;
import io.microraft.model.impl.DefaultRaftModelFactory;
import io.microraft.model.log.LogEntry;
import io.microraft.model.log.RaftGroupMembersView;
import io.microraft.model.log.SnapshotChunk;
import io.microraft.model.log.SnapshotEntry;
import io.microraft.model.persistence.RaftEndpointPersistentState;
import io.microraft.model.persistence.RaftTermPersistentState;
import io.microraft.persistence.RaftStore;
import io.microraft.persistence.RestoredRaftState;
import java.util.List;
import java.util.Map;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;

/** MicroRaft's store, on the tester's disk. Each entry has its index as its key. */
final class Disk implements RaftStore {
    private final Io io;
    private final TreeSet<Long> indexes = new TreeSet<>();

    Disk(Io io) {
        this.io = io;
    }

    /** Returns the state in {@code stored}, or null if the node has never started. */
    RestoredRaftState restore(JsonObject stored) {
        if (!stored.has("members")) {
            return null;
        }
        stored.keySet().stream().filter(key -> key.matches("[0-9]+")).map(Long::valueOf)
                .forEach(indexes::add);
        var factory = new DefaultRaftModelFactory();
        RaftTermPersistentState term = read(stored, "term");
        if (term == null) {
            term = factory.createRaftTermPersistentStateBuilder().setTerm(0).build();
        }
        SnapshotChunk chunk = read(stored, "snapshot");
        SnapshotEntry snapshot = chunk == null ? null : factory.createSnapshotEntryBuilder()
                .setIndex(chunk.getIndex()).setTerm(chunk.getTerm())
                .setSnapshotChunks(List.of(chunk))
                .setGroupMembersView(chunk.getGroupMembersView()).build();
        var entries = indexes.tailSet(chunk == null ? 0 : chunk.getIndex(), false).stream()
                .map(index -> Disk.<LogEntry>read(stored, index.toString())).toList();
        return new RestoredRaftState(
                read(stored, "endpoint"), read(stored, "members"), term, snapshot, entries);
    }

    private static <T> T read(JsonObject stored, String key) {
        return stored.has(key) ? Io.decode(stored.get(key).getAsString()) : null;
    }

    private void store(Map<String, Object> values, boolean sync) {
        io.write("lab", Io.object("type", "store", "values", values, "sync", sync));
    }

    private void delete(SortedSet<Long> deleted) {
        var values = new TreeMap<String, Object>();
        deleted.forEach(index -> values.put(index.toString(), null));
        deleted.clear();
        store(values, false);
    }

    @Override
    public void persistAndFlushLocalEndpoint(RaftEndpointPersistentState endpoint) {
        store(Io.object("endpoint", Io.encode(endpoint)), true);
    }

    @Override
    public void persistAndFlushInitialGroupMembers(RaftGroupMembersView members) {
        store(Io.object("members", Io.encode(members)), true);
    }

    @Override
    public void persistAndFlushTerm(RaftTermPersistentState term) {
        store(Io.object("term", Io.encode(term)), true);
    }

    @Override
    public void persistLogEntries(List<LogEntry> entries) {
        var values = new TreeMap<String, Object>();
        for (var entry : entries) {
            indexes.add(entry.getIndex());
            values.put(Long.toString(entry.getIndex()), Io.encode(entry));
        }
        store(values, false);
    }

    /** Stores a snapshot, which always has one chunk. */
    @Override
    public void persistSnapshotChunk(SnapshotChunk chunk) {
        store(Io.object("snapshot", Io.encode(chunk)), false);
    }

    @Override
    public void truncateLogEntriesFrom(long index) {
        delete(indexes.tailSet(index, true));
    }

    @Override
    public void truncateLogEntriesUntil(long index) {
        delete(indexes.headSet(index, true));
    }

    /** Does nothing, because each snapshot overwrites the previous one. */
    @Override
    public void deleteSnapshotChunks(long index, int chunkCount) {}

    @Override
    public void flush() {
        store(Io.object(), true);
    }
}
