#!/usr/bin/env bash
# ZooKeeper 3.10.0.
#
# The digest of the tree, which servers compare and write to their files, covers each path in the
# default charset of the JVM. Two servers with the same znodes have different digests if a path is
# not ASCII and one of them runs under LC_ALL=C, with a JVM before Java 18. The files do not say
# which charset it was.
#
# Seen: the digest of a tree with /a is the same in UTF-8 and in ASCII. That of a tree with /é
# differs, and in ASCII is that of /?.
#
# Needs java and mvn. Everything is installed in a temporary directory.
set -euo pipefail
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
for artifact in org.apache.zookeeper:zookeeper{,-jute}:3.10.0 org.slf4j:slf4j-{api,nop}:2.0.13; do
    mvn --quiet --batch-mode dependency:copy -Dartifact="$artifact" -DoutputDirectory=. >/dev/null
done
cat >Digests.java <<'END'
import org.apache.zookeeper.ZooDefs;
import org.apache.zookeeper.server.DataTree;

public class Digests {
    public static void main(String[] arguments) throws Exception {
        for (String path : new String[] {"/a", "/\u00e9", "/?"}) {
            DataTree tree = new DataTree();
            tree.createNode(path, new byte[0], ZooDefs.Ids.OPEN_ACL_UNSAFE, 0, 1, 1, 1);
            System.out.print(tree.getTreeDigest() + " ");
        }
    }
}
END
read -ra utf8 <<<"$(java -Dfile.encoding=UTF-8 -cp './*' Digests.java 2>errors)"
read -ra ascii <<<"$(java -Dfile.encoding=US-ASCII -cp './*' Digests.java 2>errors)"
echo "digests with /a, /é and /? in UTF-8: ${utf8[*]}; in ASCII: ${ascii[*]}"
((${#utf8[@]} == 3 && ${#ascii[@]} == 3)) || { cat errors && exit 1; }
[[ ${utf8[0]} == "${ascii[0]}" && ${utf8[1]} != "${ascii[1]}" && ${ascii[1]} == "${utf8[2]}" ]]
