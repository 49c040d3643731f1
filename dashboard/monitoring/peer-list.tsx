// A searchable list of the graph's peers, which also makes them accessible by keyboard and screen
// reader.

import { useRef, useState } from 'hono/jsx/dom'
import { count, plural, regionName } from '../format.ts'
import { VERBATIM } from '../ui/form.tsx'
import { Note } from '../ui/panel.tsx'
import { peerLabel, roomLabel } from './labels.ts'
import type { Topology, TopologyPeer } from './responses.ts'

const PEERS_PER_BATCH = 100
/** How far Page Up and Page Down move the selection. */
const PAGE_KEY_ROWS = 10
const ROOM_CHARS_MAX = 40

const NAME_ORDER = new Intl.Collator('en', { numeric: true })

interface PeerListProps {
  readonly topology: Topology
  readonly selected: string | undefined
  onSelect(peer: string | undefined): void
  onHover(peer: string | undefined): void
}

export function PeerList(props: PeerListProps) {
  const { topology, selected, onSelect } = props
  const [query, setQuery] = useState('')
  const [shownMax, setShownMax] = useState(PEERS_PER_BATCH)
  const list = useRef<HTMLDivElement>(null)

  const found = findPeers(topology, query)
  const hasMore = found.length > shownMax

  function search(event: Event) {
    setQuery((event.target as HTMLInputElement).value.trim().toLowerCase())
    setShownMax(PEERS_PER_BATCH)
  }

  /** Moves the focus from the search field to the first result. */
  function enterList(event: KeyboardEvent) {
    if (event.key === 'Enter' || event.key === 'ArrowDown') {
      event.preventDefault()
      list.current?.focus()
      onSelect(found[0]?.id ?? selected)
    }
  }

  return (
    <div class="peer-finder">
      <input
        id="peer-search"
        type="search"
        aria-label="Find a peer"
        placeholder="Find a user, peer or room"
        onInput={search}
        onKeyDown={enterList}
        {...VERBATIM}
      />
      <Note>
        {query !== '' && `${count(found.length)} of `}
        {plural(topology.peers.length, 'peer')}
        {hasMore && `, showing the first ${count(shownMax)}`}.
      </Note>
      <PeerOptions {...props} list={list} peers={found.slice(0, shownMax)} />
      {hasMore && (
        <button type="button" onClick={() => setShownMax(shownMax + PEERS_PER_BATCH)}>
          Show more
        </button>
      )}
    </div>
  )
}

interface PeerOptionsProps extends PeerListProps {
  readonly list: { current: HTMLDivElement | null }
  readonly peers: readonly TopologyPeer[]
}

function PeerOptions({ list, peers, topology, selected, onSelect, onHover }: PeerOptionsProps) {
  const selectedIndex = peers.findIndex(({ id }) => id === selected)

  function moveSelection(event: KeyboardEvent) {
    const index = indexAfterKey(event.key, selectedIndex, peers.length - 1)

    if (index !== undefined) {
      event.preventDefault()
      onSelect(peers[index]?.id)
      list.current?.children[index]?.scrollIntoView({ block: 'nearest' })
    } else if (event.key === 'Escape') {
      onSelect(undefined)
    }
  }

  return (
    <div
      ref={list}
      class="peer-options"
      role="listbox"
      tabIndex={0}
      aria-label="Peers"
      aria-activedescendant={selectedIndex < 0 ? undefined : `peer-${selected}`}
      onKeyDown={moveSelection}
      onPointerLeave={() => onHover(undefined)}
    >
      {peers.map((peer) => (
        // biome-ignore lint/a11y: the list keeps the focus, and handles the keys for its options
        <div
          key={peer.id}
          id={`peer-${peer.id}`}
          class="peer-option"
          role="option"
          aria-selected={`${peer.id === selected}`}
          onClick={() => onSelect(peer.id)}
          onPointerEnter={() => onHover(peer.id)}
        >
          <bdi class="id">{peerLabel(peer)}</bdi>
          <bdi class="where">{describePlace(topology, peer)}</bdi>
        </div>
      ))}
    </div>
  )
}

/** Returns undefined if the key does not move the selection. */
function indexAfterKey(key: string, current: number, last: number): number | undefined {
  const targets: Readonly<Record<string, number>> = {
    ArrowDown: current + 1,
    ArrowUp: current < 0 ? last : current - 1,
    PageDown: current + PAGE_KEY_ROWS,
    PageUp: current - PAGE_KEY_ROWS,
    Home: 0,
    End: last,
  }

  const target = targets[key]
  return target === undefined ? undefined : Math.max(0, Math.min(last, target))
}

/** Returns the peers that match a lower-case query. Those with a name come first. */
function findPeers(topology: Topology, query: string): TopologyPeer[] {
  function matches(peer: TopologyPeer): boolean {
    const places = [peer.region, describePlace(topology, peer), ...roomNames(topology, peer)]
    const texts = [peer.id, peer.name, peer.userId, ...places]
    return texts.some((text) => text?.toLowerCase().includes(query))
  }

  const found = query === '' ? topology.peers : topology.peers.filter(matches)
  const { named = [], unnamed = [] } = Object.groupBy(found, ({ name }) =>
    name ? 'named' : 'unnamed',
  )
  named.sort((one, other) => NAME_ORDER.compare(peerLabel(one), peerLabel(other)))

  return [...named, ...unnamed]
}

function roomNames({ rooms }: Topology, peer: TopologyPeer): string[] {
  return peer.rooms.map((room) => rooms[room]?.name ?? '')
}

function describePlace(topology: Topology, peer: TopologyPeer): string {
  const rooms = roomNames(topology, peer).map((name) => roomLabel(name, ROOM_CHARS_MAX))
  const region = peer.region === 'unknown' ? '' : `${regionName(peer.region)} · `
  return region + rooms.join(', ')
}
