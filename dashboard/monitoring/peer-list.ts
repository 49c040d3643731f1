// A searchable list of the graph's peers, which also makes them accessible by keyboard and screen
// reader.

import { button, make, setChildren, setText, VERBATIM } from '../dom.ts'
import { count, plural } from '../format.ts'
import { regionName } from '../regions.ts'
import { peerLabel, roomLabel } from './labels.ts'
import type { Topology, TopologyPeer } from './responses.ts'

type OnPeer = (peer: string | undefined) => void

const PAGE_SIZE = 100
const ROOM_CHARS_MAX = 40

export class PeerList {
  readonly #search = make('input', {
    id: 'peer-search',
    type: 'search',
    ...VERBATIM,
    placeholder: 'Find a user, peer or room',
  })
  readonly #list = make('ul', {
    class: 'peer-options',
    role: 'listbox',
    tabindex: '0',
    'aria-label': 'Peers',
  })
  readonly #note = make('p', { class: 'empty', role: 'status' })
  readonly #more = button('Show more', () => this.#render(this.#shownMax + PAGE_SIZE), {
    hidden: '',
  })
  readonly element = make(
    'div',
    { class: 'peer-finder' },
    ...[
      make('label', { for: 'peer-search', class: 'unseen' }, 'Find a peer'),
      this.#search,
      this.#note,
      this.#list,
      this.#more,
    ],
  )
  readonly #onSelect: OnPeer
  #topology: Pick<Topology, 'peers' | 'rooms'> = { peers: [], rooms: [] }
  #found: readonly TopologyPeer[] = []
  #shownMax = PAGE_SIZE
  #selected: string | undefined

  constructor(onSelect: OnPeer, onHover: OnPeer) {
    this.#onSelect = onSelect
    const peerOf = ({ target }: Event) => (target as Element).closest('li')?.dataset.id
    this.#search.addEventListener('input', () => this.#render(PAGE_SIZE))
    this.#search.addEventListener('keydown', (event) => {
      if (event.key !== 'Enter' && event.key !== 'ArrowDown') return
      event.preventDefault()
      this.#list.focus()
      onSelect(this.#found[0]?.id ?? this.#selected)
    })
    this.#list.addEventListener('click', (event) => onSelect(peerOf(event) ?? this.#selected))
    this.#list.addEventListener('pointerover', (event) => onHover(peerOf(event)))
    this.#list.addEventListener('pointerleave', () => onHover(undefined))
    this.#list.addEventListener('keydown', (event) => this.#key(event))
  }

  show(topology: Topology): void {
    this.#topology = topology
    this.#render()
  }

  select(peer: string | undefined): void {
    this.#selected = peer
    this.#render()
  }

  #render(shownMax = this.#shownMax): void {
    const { peers } = this.#topology
    const query = this.#search.value.trim().toLowerCase()
    const matches = (peer: TopologyPeer) =>
      [
        peer.id,
        peer.userId ?? '',
        peer.region,
        regionName(peer.region),
        ...this.#roomsOf(peer).flatMap((name) => [name, roomLabel(name, ROOM_CHARS_MAX)]),
      ].some((text) => text.toLowerCase().includes(query))
    this.#shownMax = shownMax
    this.#found = peers.filter(matches)
    const shown = this.#found.slice(0, shownMax)
    const total = `${query === '' ? '' : `${count(this.#found.length)} of `}${plural(peers.length, 'peer')}`
    this.#more.hidden = shown.length === this.#found.length
    setText(
      this.#note,
      this.#more.hidden ? `${total}.` : `${total}, showing the first ${count(shown.length)}.`,
    )
    setChildren(
      this.#list,
      shown.map((peer, index) => this.#option(peer, index)),
    )
    const active = this.#list.querySelector('[aria-selected="true"]')
    if (active === null) this.#list.removeAttribute('aria-activedescendant')
    else this.#list.setAttribute('aria-activedescendant', active.id)
  }

  #roomsOf({ rooms }: TopologyPeer): string[] {
    return rooms.map((room) => this.#topology.rooms[room]?.name ?? '')
  }

  #option(peer: TopologyPeer, index: number): HTMLElement {
    const rooms = this.#roomsOf(peer).map((name) => roomLabel(name, ROOM_CHARS_MAX))
    const region = peer.region === 'unknown' ? '' : `${regionName(peer.region)} · `
    return make(
      'li',
      {
        role: 'option',
        id: `peer-option-${index}`,
        'data-id': peer.id,
        'aria-selected': `${peer.id === this.#selected}`,
      },
      make('bdi', { class: 'id' }, peerLabel(peer)),
      make('bdi', { class: 'where' }, region + rooms.join(', ')),
    )
  }

  #key(event: KeyboardEvent): void {
    const last = Math.min(this.#found.length, this.#shownMax) - 1
    const at = this.#found.findIndex(({ id }) => id === this.#selected)
    const targets: Readonly<Record<string, number>> = {
      ArrowDown: at + 1,
      ArrowUp: at < 0 ? last : at - 1,
      PageDown: at + 10,
      PageUp: at - 10,
      Home: 0,
      End: last,
    }
    if (event.key === 'Escape') return this.#onSelect(undefined)
    const target = targets[event.key]
    if (target === undefined || last < 0) return
    event.preventDefault()
    const index = Math.max(0, Math.min(last, target))
    this.#onSelect(this.#found[index]?.id)
    this.#list.children[index]?.scrollIntoView({ block: 'nearest' })
  }
}
