// Defines the built-in DAG in which a network's members record its topology: which nodes exist and
// which links they have. A DAG is a graph of signed changes (*vertices*) that all members apply in
// the same order. `changesToReport` tells a member what to report, `isValidChange` checks a
// report, and `applyChange` applies it to the shared state.

import { encodeCbor } from '../../core/base/formats/cbor.ts'
import { isPeerId, PEER_ID_BYTES, peerIdText } from '../../core/identity/peer-id.ts'

/** Maximum encoded size of a change, so that no member can announce a huge list of capabilities. */
const CHANGE_BYTES_MAX = 1_024

/** A change of the topology. A link leads from the author of the vertex to `peer`. */
export type TopologyChange = { readonly peer: string } & (
  | { readonly type: 'node-joined'; readonly capabilities: readonly string[] }
  | { readonly type: 'node-left'; readonly isGraceful: boolean }
  | { readonly type: 'link-established'; readonly roundTripMs: number }
  | { readonly type: 'link-failed' }
)

/** What the members have agreed on about one node of the network. */
export interface NetworkNode {
  readonly capabilities: readonly string[]
  /**
   * Maps each node to which this node has a link to the round-trip time when the link was reported,
   * in milliseconds.
   */
  readonly links: Record<string, number>
  /**
   * The nodes that have reported this one as vanished. It is removed once they are over a third of
   * all nodes.
   */
  readonly missedBy: Set<string>
}

type Report = { readonly author: string; readonly value: TopologyChange }

const isTextList = (list: unknown) =>
  Array.isArray(list) && list.every((item) => typeof item === 'string')

/** Returns true if a node may announce these. Its id does not matter, since all are as long. */
export function areValidCapabilities(capabilities: readonly string[]): boolean {
  const peer = peerIdText(new Uint8Array(PEER_ID_BYTES))
  return isValidChange({ author: peer, value: { type: 'node-joined', peer, capabilities } })
}

/**
 * Only a node itself may report that it has joined or has left gracefully. Any member may report
 * that a node has vanished, which others must confirm.
 */
export function isValidChange({ author, value }: Report): boolean {
  if (!isPeerId(value?.peer) || encodeCbor([value], 'change').length > CHANGE_BYTES_MAX) {
    return false
  }

  const isOwn = value.peer === author
  switch (value.type) {
    case 'node-joined':
      return isOwn && isTextList(value.capabilities)

    case 'node-left':
      return isOwn ? value.isGraceful === true : value.isGraceful === false

    case 'link-established':
      return !isOwn && Number.isFinite(value.roundTripMs) && value.roundTripMs >= 0

    case 'link-failed':
      return !isOwn

    default:
      return false
  }
}

/**
 * Applies a change to `nodes`. Returns true if the reported change has taken effect, and false if
 * it does not fit the state or still needs confirmation from other nodes.
 */
export function applyChange({ author, value }: Report, nodes: Map<string, NetworkNode>): boolean {
  const { peer } = value
  const authorNode = nodes.get(author)
  const peerNode = nodes.get(peer)

  if (value.type === 'node-joined') {
    // A node reports its own join. If it has joined before, it keeps its links.
    const links = authorNode?.links ?? {}
    nodes.set(peer, { capabilities: value.capabilities, links, missedBy: new Set() })
    return true
  }

  // All other changes need both nodes to have joined.
  if (authorNode === undefined || peerNode === undefined) {
    return false
  }

  switch (value.type) {
    case 'link-established':
      if (peer in authorNode.links) {
        return false
      }

      authorNode.links[peer] = value.roundTripMs
      // A node that links to the peer takes back its report that the peer has vanished.
      peerNode.missedBy.delete(author)
      return true

    case 'link-failed':
      if (!(peer in authorNode.links)) {
        return false
      }

      delete authorNode.links[peer]
      return true

    case 'node-left':
      if (value.isGraceful) {
        removeNode(peer, nodes)
        return true
      }

      // The author says that the peer has vanished. That ends their link, and counts as one vote.
      delete authorNode.links[peer]
      peerNode.missedBy.add(author)
      return removeIfConfirmed(peer, peerNode.missedBy.size, nodes)
  }
}

/**
 * Removes a vanished node once over a third of all nodes have reported it, so that a few hostile
 * nodes cannot remove an honest one. Returns true if it was removed.
 */
function removeIfConfirmed(peer: string, votes: number, nodes: Map<string, NetworkNode>): boolean {
  const isConfirmed = 3 * votes > nodes.size
  if (isConfirmed) {
    removeNode(peer, nodes)
  }

  return isConfirmed
}

function removeNode(peer: string, nodes: Map<string, NetworkNode>): void {
  for (const node of nodes.values()) {
    delete node.links[peer]
    // Its reports go with it, because they are counted against the number of remaining nodes.
    node.missedBy.delete(peer)
  }

  nodes.delete(peer)
}

/** What one node can tell about another. */
export type Observation =
  | { readonly kind: 'linked'; readonly roundTripMs: number }
  /** There is a working link, but its round-trip time has not been measured yet. */
  | { readonly kind: 'unmeasured' }
  /** There is no working link. */
  | { readonly kind: 'unreachable' }
  /** The node has gone. */
  | { readonly kind: 'absent' }

/** Returns the changes that would make the state match what the node `self` observes. */
export function changesToReport(
  self: string,
  nodes: ReadonlyMap<string, NetworkNode>,
  observe: (peer: string) => Observation,
): TopologyChange[] {
  const links = nodes.get(self)?.links ?? {}
  const changes: TopologyChange[] = []

  for (const [peer, { missedBy }] of nodes) {
    if (peer === self) {
      continue
    }

    const observed = observe(peer)
    const isLinked = peer in links

    if (observed.kind === 'absent' && !missedBy.has(self)) {
      changes.push({ type: 'node-left', peer, isGraceful: false })
    } else if (observed.kind === 'unreachable' && isLinked) {
      changes.push({ type: 'link-failed', peer })
    } else if (observed.kind === 'linked' && !isLinked) {
      changes.push({
        type: 'link-established',
        peer,
        roundTripMs: Math.round(observed.roundTripMs),
      })
    }
  }

  return changes
}
