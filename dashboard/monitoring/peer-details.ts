// Shows the details of the selected peer, and lets an administrator add it to the blacklist or
// remove it.

import { USER_BYTES_MAX } from '../../protocol/core/access/access.ts'
import { banPeer, durationSelect, unbanPeer } from '../admin/blacklist/requests.ts'
import { announce, confirmButton, make, setChildren, setText } from '../dom.ts'
import { adminToken } from '../edge/admin-token.ts'
import { type Result, requestJson } from '../edge/request.ts'
import {
  bytes,
  clock,
  count,
  dateTime,
  duration,
  latency,
  percent,
  plural,
  rounded,
  shortId,
} from '../format.ts'
import { regionName } from '../regions.ts'
import { sanitize } from '../untrusted-text.ts'
import { peerLabel, roomLabel } from './labels.ts'
import type { PeerInfo, Topology, TopologyLink } from './responses.ts'

const LINKS_SHOWN_MAX = 12
const ROOM_CHARS_MAX = 60
const HINT = 'Select a peer in the graph or in the list to see its details.'

export class PeerDetails {
  readonly #title = make('h3', { id: 'details-title' }, 'No peer selected')
  readonly #note = make('p', { class: 'empty', role: 'status' }, HINT)
  readonly #facts = make('dl')
  readonly #links = make('ul', { class: 'peer-links' })
  readonly #status = make('p', { class: 'empty', role: 'status' })
  readonly #controls = make('div', { class: 'peer-listing', hidden: '' })
  readonly element = make(
    'div',
    { class: 'details', role: 'region', tabindex: '0', 'aria-labelledby': 'details-title' },
    ...[this.#title, this.#note, this.#facts, this.#status, this.#controls, this.#links],
  )
  readonly #network: string
  #topology: Topology | undefined
  #id: string | undefined

  constructor(network: string) {
    this.#network = network
  }

  show(topology: Topology): void {
    this.#topology = topology
    this.#render()
  }

  select(id: string | undefined): void {
    if (id === this.#id) return
    this.#id = id
    setText(this.#status, '')
    this.#controls.hidden = true
    this.#render()
    if (id !== undefined) void this.#load(id)
  }

  #render(): void {
    const topology = this.#topology
    const index = topology?.peers.findIndex(({ id }) => id === this.#id) ?? -1
    const peer = topology?.peers[index]
    setText(this.#title, this.#id === undefined ? 'No peer selected' : `Peer ${shortId(this.#id)}`)
    setText(
      this.#note,
      this.#id === undefined ? HINT : peer === undefined ? 'This peer has left.' : '',
    )
    this.#facts.hidden = peer === undefined
    this.#links.hidden = peer === undefined
    if (topology === undefined || peer === undefined) return
    const links = topology.links.filter(({ a, b }) => a === index || b === index)
    const rooms = peer.rooms.flatMap((room) => topology.rooms[room] ?? [])
    const fact = (term: string, value: string) =>
      make('div', {}, make('dt', {}, term), make('dd', {}, value))
    const { delivered, received, sentBytes, receivedBytes } = peer.traffic ?? {}
    const traffic = (messages = 0, size = 0) => `${plural(messages, 'message')}, ${bytes(size)}`
    setChildren(this.#facts, [
      ...(peer.userId ? [fact('User', sanitize(peer.userId, USER_BYTES_MAX))] : []),
      fact('Peer ID', peer.id),
      fact('Status', peer.status ?? 'unknown'),
      ...(peer.traffic ? [fact('Sent', traffic(delivered, sentBytes))] : []),
      ...(peer.traffic ? [fact('Received', traffic(received, receivedBytes))] : []),
      fact('Region', regionName(peer.region)),
      fact(
        'Rooms',
        rooms
          .map(({ name, members }) => `${roomLabel(name, ROOM_CHARS_MAX)} (${count(members)})`)
          .join(', '),
      ),
      fact('Links', describePaths(links)),
      fact('Online for', duration(topology.atMs - peer.sinceMs)),
    ])
    const fastestFirst = links.toSorted(
      (one, other) => (one.rttMs ?? Infinity) - (other.rttMs ?? Infinity),
    )
    const lines = fastestFirst
      .slice(0, LINKS_SHOWN_MAX)
      .map((link) =>
        describeLink(peerLabel(topology.peers[link.a === index ? link.b : link.a]), link),
      )
    if (links.length > LINKS_SHOWN_MAX)
      lines.push(`and ${count(links.length - LINKS_SHOWN_MAX)} more`)
    setChildren(
      this.#links,
      lines.map((line) => make('li', {}, line)),
    )
  }

  async #load(id: string): Promise<void> {
    const network = this.#network
    const result = await requestJson<PeerInfo>(`network/peer/${encodeURIComponent(id)}`, {
      network,
    })
    if (id !== this.#id) return
    setText(
      this.#status,
      'failure' in result ? result.failure.message : describeListing(result.value),
    )
    // A peer that has just left is unknown to the edge, but can still be banned.
    this.#controls.hidden =
      adminToken.value === undefined ||
      ('failure' in result && result.failure.code !== 'no-such-peer')
    if (!this.#controls.hidden)
      this.#showControls(id, 'value' in result && result.value.blacklisted !== null)
  }

  #showControls(id: string, isBanned: boolean): void {
    const problem = make('p', { class: 'problem', role: 'alert' })
    const select = durationSelect('details-duration')
    const finish = (result: Result<unknown>) => {
      if ('failure' in result) return setText(problem, result.failure.message)
      announce(
        isBanned
          ? `Removed ${shortId(id)} from the blacklist`
          : `Added ${shortId(id)} to the blacklist`,
      )
      void this.#load(id)
    }
    const change = () =>
      (isBanned
        ? unbanPeer(this.#network, id)
        : banPeer(this.#network, id, Number(select.value))
      ).then(finish)
    this.#controls.replaceChildren(
      ...(isBanned ? [] : [make('label', { for: select.id, class: 'unseen' }, 'Duration'), select]),
      confirmButton(isBanned ? 'Remove from blacklist' : 'Add to blacklist', shortId(id), change),
      problem,
    )
  }
}

/** Leaves out what has not been measured. Lines can break only between the measurements. */
function describeLink(peer: string, link: TopologyLink): string {
  const parts = [peer, link.path, latency(link.rttMs)]
  if (link.jitterMs !== undefined) parts.push(`jitter ${latency(link.jitterMs)}`)
  if (link.loss !== undefined) parts.push(`loss ${percent(link.loss)}`)
  if (link.reliability !== undefined) parts.push(`reliability ${percent(link.reliability)}`)
  if (link.bandwidthKbps !== undefined) parts.push(`${rounded(link.bandwidthKbps / 1_000)} Mbit/s`)
  return parts.map((part) => part.replaceAll(' ', '\u00a0')).join(' · ')
}

/**
 * Like the Status panel, this counts a link as direct or relayed only once both ends have reported
 * it.
 */
export function describePaths(links: readonly TopologyLink[]): string {
  const {
    direct = [],
    relay = [],
    oneSided,
  } = Object.groupBy(links, (link) => (link.oneSided ? 'oneSided' : link.path))
  const rest = oneSided ? `, ${count(oneSided.length)} reported by only one end` : ''
  return `${count(direct.length)} direct, ${count(relay.length)} relayed${rest}`
}

function describeListing({ seenAtMs, blacklisted }: PeerInfo): string {
  const seen = seenAtMs === null ? '' : `Last seen at ${clock(seenAtMs)}. `
  if (blacklisted === null) return `${seen}Not banned.`
  const until =
    blacklisted.untilMs === null ? 'permanently' : `until ${dateTime(blacklisted.untilMs)}`
  return `${seen}Banned ${until} (${blacklisted.reason}).`
}
