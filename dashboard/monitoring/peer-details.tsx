// Shows the details of the selected peer, and lets an administrator add it to the blacklist or
// remove it.

import { USER_BYTES_MAX } from '../../protocol/core/access/access.ts'
import { PRIORITIES } from '../../protocol/core/base/containers/priority-queue.ts'
import type { QueueDepth } from '../../protocol/features/monitoring/condition.ts'
import { BanControls } from '../admin/blacklist/ban-controls.tsx'
import { adminToken } from '../edge/request.ts'
import { useResource } from '../edge/resource.ts'
import {
  bytes,
  clock,
  count,
  dateTime,
  duration,
  latency,
  percent,
  plural,
  regionName,
  rounded,
  shortId,
} from '../format.ts'
import { Note } from '../ui/panel.tsx'
import { useStore } from '../ui/store.ts'
import { sanitize } from '../untrusted-text.ts'
import { describePaths, peerLabel, roomLabel } from './labels.ts'
import type { PeerInfo, Topology, TopologyLink, TopologyPeer } from './responses.ts'

const LINKS_SHOWN_MAX = 12
const ROOM_CHARS_MAX = 60
const HINT = 'Select a peer in the graph or in the list to see its details.'

interface PeerDetailsProps {
  readonly network: string
  readonly isActive: boolean
  readonly topology: Topology
  readonly selected: string | undefined
}

export function PeerDetails({ network, isActive, topology, selected }: PeerDetailsProps) {
  const peer = topology.peers.find(({ id }) => id === selected)

  return (
    <section class="details" tabindex={0} aria-labelledby="details-title">
      <h3 id="details-title">
        {selected ? `Peer ${peer?.name ?? shortId(selected)}` : 'No peer selected'}
      </h3>
      {peer ? (
        <Facts topology={topology} peer={peer} />
      ) : (
        <Note>{selected ? 'This peer has left.' : HINT}</Note>
      )}
      {selected && <BanStatus key={selected} network={network} id={selected} isActive={isActive} />}
      {peer && <Links topology={topology} peer={peer} />}
    </section>
  )
}

interface PeerProps {
  readonly topology: Topology
  readonly peer: TopologyPeer
}

function Facts({ topology, peer }: PeerProps) {
  const { traffic, queueDepth, userId, tier } = peer
  const rooms = peer.rooms
    .flatMap((room) => topology.rooms[room] ?? [])
    .map(({ name, members }) => `${roomLabel(name, ROOM_CHARS_MAX)} (${count(members)})`)

  return (
    <dl>
      {userId && <Fact term="User" value={sanitize(userId, USER_BYTES_MAX)} />}
      {tier && <Fact term="Tier" value={tier} />}
      <Fact term="Peer ID" value={peer.id} />
      <Fact term="Status" value={peer.status ?? 'unknown'} />
      {traffic && (
        <Fact term="Sent" value={describeTraffic(traffic.delivered, traffic.sentBytes)} />
      )}
      {traffic && (
        <Fact term="Received" value={describeTraffic(traffic.received, traffic.receivedBytes)} />
      )}
      {queueDepth && <Fact term="Queued" value={describeQueues(queueDepth)} />}
      {traffic?.ballots !== undefined && (
        <Fact
          term="Voted on"
          value={`${count(traffic.votes ?? 0)} of ${plural(traffic.ballots, 'decision')}`}
        />
      )}
      <Fact term="Region" value={regionName(peer.region)} />
      <Fact term="Rooms" value={rooms.join(', ')} />
      <Fact term="Links" value={describePaths(findLinks({ topology, peer }))} />
      <Fact term="Online for" value={duration(topology.atMs - peer.sinceMs)} />
    </dl>
  )
}

function Fact({ term, value }: { term: string; value: string }) {
  return (
    <div>
      <dt>{term}</dt>
      <dd>{value}</dd>
    </div>
  )
}

function Links(props: PeerProps) {
  const links = findLinks(props)

  return (
    <ul class="peer-links">
      {links.slice(0, LINKS_SHOWN_MAX).map((link) => (
        <li key={link.neighbour?.id}>{describeLink(peerLabel(link.neighbour), link)}</li>
      ))}
      {links.length > LINKS_SHOWN_MAX && <li>and {count(links.length - LINKS_SHOWN_MAX)} more</li>}
    </ul>
  )
}

function BanStatus({ network, id, isActive }: { network: string; id: string; isActive: boolean }) {
  const path = `network/peer/${encodeURIComponent(id)}`
  const { value, failure, reload } = useResource<PeerInfo>(path, { network, isActive })
  const isAdmin = useStore(adminToken) !== undefined

  // A peer that has just left is unknown to the edge, but can still be banned.
  const hasLeft = failure?.code === 'no-such-peer'
  const isLoaded = !failure && value !== undefined
  const canChange = isLoaded || hasLeft
  const isBanned = isLoaded && Boolean(value?.blacklisted)

  return (
    <div>
      <Note>{failure?.message ?? (value && describeBanStatus(value))}</Note>
      {isAdmin && canChange && (
        <BanControls network={network} id={id} isBanned={isBanned} onChanged={reload} />
      )}
    </div>
  )
}

/** Returns a peer's links, fastest first, each with the peer at its other end. */
function findLinks({ topology: { peers, links }, peer }: PeerProps) {
  const index = peers.indexOf(peer)

  return links
    .filter(({ a, b }) => a === index || b === index)
    .map((link) => ({ ...link, neighbour: peers[link.a === index ? link.b : link.a] }))
    .sort((one, other) => (one.rttMs ?? Infinity) - (other.rttMs ?? Infinity))
}

function describeQueues(queueDepth: QueueDepth): string {
  return PRIORITIES.filter((priority) => queueDepth[priority] > 0)
    .map((priority) => `${count(queueDepth[priority])} ${priority}`)
    .join(', ')
}

function describeTraffic(messages = 0, size = 0): string {
  return `${plural(messages, 'message')}, ${bytes(size)}`
}

/** Leaves out what has not been measured. Lines can break only between the measurements. */
function describeLink(peer: string, link: TopologyLink): string {
  const parts = [peer, link.path, latency(link.rttMs)]
  if (link.jitterMs !== undefined) {
    parts.push(`jitter ${latency(link.jitterMs)}`)
  }

  if (link.loss !== undefined) {
    parts.push(`loss ${percent(link.loss)}`)
  }

  if (link.reliability !== undefined) {
    parts.push(`reliability ${percent(link.reliability)}`)
  }

  if (link.bandwidthKbps !== undefined) {
    parts.push(`${rounded(link.bandwidthKbps / 1_000)} Mbit/s`)
  }

  return parts.map((part) => part.replaceAll(' ', '\u00a0')).join(' · ')
}

function describeBanStatus({ seenAtMs, blacklisted }: PeerInfo): string {
  const seen =
    seenAtMs === null
      ? ''
      : `Last seen at ${clock(seenAtMs)}. Its traffic is as of its last report. `
  if (blacklisted === null) {
    return `${seen}Not banned.`
  }

  const until =
    blacklisted.untilMs === null ? 'permanently' : `until ${dateTime(blacklisted.untilMs)}`
  return `${seen}Banned ${until} (${blacklisted.reason}).`
}
