// The details of the selected peer, from the topology and from a request for that peer.

import { make, setDefinitions, setText } from '../dom.ts'
import { requestJson } from '../edge/request.ts'
import { type PeerFacts, readPeerFacts } from '../edge/responses.ts'
import { clock, count, dateTime, duration, milliseconds, shortId } from '../format.ts'
import { regionName } from '../regions.ts'
import { sanitize } from '../untrusted-text.ts'
import { PeerListing } from './blacklist-controls.ts'
import type { Topology, TopologyLink } from './responses.ts'

const LINKS_SHOWN_MAX = 12
const ROOM_CHARS_MAX = 60

export class PeerDetails {
  readonly element: HTMLElement
  readonly #title = make('h3', { id: 'details-title' }, 'No peer chosen')
  readonly #hint = make(
    'p',
    { class: 'empty' },
    'Choose a peer in the graph or in the list to see more about it.',
  )
  readonly #left = make('p', { class: 'empty', role: 'status' })
  readonly #facts = make('dl')
  readonly #links = make('ul', { class: 'peer-links' })
  readonly #asked = make('p', { class: 'empty', role: 'status' })
  readonly #listing = new PeerListing(() => this.#id !== undefined && void this.#ask(this.#id))
  #network = ''
  #topology: Topology | undefined
  #id: string | undefined
  #question: AbortController | undefined

  constructor() {
    this.element = make(
      'div',
      { class: 'details', role: 'region', tabindex: '0', 'aria-labelledby': 'details-title' },
      this.#title,
      this.#hint,
      this.#left,
      this.#facts,
      this.#links,
      this.#asked,
      this.#listing.element,
    )
  }

  /** The chosen peer stays chosen. Its data may have changed. */
  update(network: string, topology: Topology): void {
    this.#network = network
    this.#topology = topology
    this.#show()
  }

  choose(id: string | undefined): void {
    if (id === this.#id) return
    this.#id = id
    this.#question?.abort()
    setText(this.#asked, '')
    this.#listing.hide()
    this.#show()
    if (id !== undefined) void this.#ask(id)
  }

  #show(): void {
    const topology = this.#topology
    const at = topology?.peers.findIndex(({ id }) => id === this.#id) ?? -1
    const peer = topology?.peers[at]
    this.#hint.hidden = this.#id !== undefined
    setText(this.#left, this.#id !== undefined && peer === undefined ? 'This peer has left.' : '')
    this.#facts.hidden = peer === undefined
    this.#links.hidden = peer === undefined
    if (this.#id === undefined) return setText(this.#title, 'No peer chosen')
    setText(this.#title, `Peer ${shortId(this.#id)}`)
    if (topology === undefined || peer === undefined) return
    const links = topology.links.filter(({ a, b }) => a === at || b === at)
    const direct = links.filter(({ path }) => path === 'direct').length
    const rooms = peer.rooms.map((room) => roomWords(topology, room))
    setDefinitions(this.#facts, [
      ['Id', peer.id],
      ['Region', regionName(peer.region)],
      ['Rooms', rooms.length === 0 ? 'none' : rooms.join(', ')],
      ['Links', `${count(direct)} direct, ${count(links.length - direct)} by the relay`],
      ['Here for', duration(topology.atMs - peer.sinceMs)],
    ])
    this.#showLinks(topology, at, links)
  }

  #showLinks(topology: Topology, at: number, links: readonly TopologyLink[]): void {
    const slowestLast = links.toSorted((one, other) => (one.rttMs ?? Infinity) - (other.rttMs ?? Infinity))
    const lines = slowestLast.slice(0, LINKS_SHOWN_MAX).map(({ a, b, path, rttMs }) => {
      const other = topology.peers[a === at ? b : a]
      const way = path === 'direct' ? 'directly' : 'by the relay'
      return `to ${shortId(other?.id ?? '')} ${way}, ${rttMs === null ? 'not measured' : `${milliseconds(rttMs)} ms`}`
    })
    if (links.length > LINKS_SHOWN_MAX) lines.push(`and ${count(links.length - LINKS_SHOWN_MAX)} more`)
    this.#links.replaceChildren(...lines.map((line) => make('li', {}, line)))
  }

  async #ask(id: string): Promise<void> {
    const question = new AbortController()
    this.#question = question
    const path = `network/peer/${encodeURIComponent(id)}?network=${encodeURIComponent(this.#network)}`
    const answer = await requestJson(path, readPeerFacts, question)
    if (question.signal.aborted) return
    if ('failure' in answer) {
      setText(this.#asked, answer.failure.words)
      // A peer that the edge does not know, because it just left, may still be on the blacklist.
      if (answer.failure.code === 'no-such-peer') this.#listing.show(this.#network, id, false)
      else this.#listing.hide()
      return
    }
    setText(this.#asked, factWords(answer.value))
    this.#listing.show(this.#network, id, answer.value.blacklisted !== undefined)
  }
}

function factWords({ seenAtMs, blacklisted }: PeerFacts): string {
  const seen = seenAtMs === null ? '' : `Last reported at ${clock(new Date(seenAtMs))}. `
  if (blacklisted === undefined) return `${seen}It is not on the blacklist.`
  const until = blacklisted.untilMs === null ? 'for good' : `until ${dateTime(blacklisted.untilMs)}`
  return `${seen}It is on the blacklist ${until}: ${sanitize(blacklisted.reason, ROOM_CHARS_MAX)}.`
}

function roomWords({ rooms }: Topology, at: number): string {
  const name = sanitize(rooms[at]?.name ?? '', ROOM_CHARS_MAX)
  const members = count(rooms[at]?.members ?? 0)
  return name === '' ? `a room of ${members}` : `“${name}” (${members})`
}
