// The Topology panel: the graph, its legend, the peer list and the peer details. They all share one
// selected peer.

import { useLayoutEffect, useMemo, useState } from 'hono/jsx/dom'
import { type PollingProps, usePolling, useResource } from '../edge/resource.ts'
import { count, plural } from '../format.ts'
import { Problem } from '../ui/form.tsx'
import { Panel } from '../ui/panel.tsx'
import { useStore } from '../ui/store.ts'
import type { GraphView } from './graph/graph-view.ts'
import { FAST_MS, SLOW_MS } from './graph/layout.ts'
import { useGraph } from './graph/use-graph.ts'
import { knownPeers } from './known-peers.ts'
import { describePaths, GROUPS, groupLabel, peerGroup } from './labels.ts'
import { PeerDetails } from './peer-details.tsx'
import { PeerList } from './peer-list.tsx'
import type { Topology, TopologyPeer } from './responses.ts'

const PEERS_MAX = 2_000
const ZOOM_STEP = 1.5

const NO_TOPOLOGY: Topology = { atMs: 0, truncated: false, peers: [], rooms: [], links: [] }

/** The topology is reloaded whenever `revision` changes. */
type GraphPanelProps = PollingProps & { readonly revision: unknown }

export function GraphPanel(props: GraphPanelProps) {
  const { topology, isLoaded, failure } = useTopology(props)
  const [selected, setSelected] = useState<string | undefined>(undefined)
  const { canvas, view } = useGraph(topology, setSelected)

  useLayoutEffect(() => view?.select(selected), [view, selected])

  const toolbar = (
    <>
      <p class="graph-summary" id="graph-summary">
        {!isLoaded && !failure && 'Loading…'}
        {isLoaded && !topology.restricted && summarize(topology)}
        {topology.userIdsHidden && <a href="#admin">Sign in to see user IDs</a>}
      </p>
      {view && <ZoomButtons view={view} />}
    </>
  )

  return (
    <Panel id="graph" title="Topology" class="graph-panel" beside={toolbar}>
      <Problem>
        {failure && `Could not load the topology. ${failure.message} `}
        {topology.truncated && 'The network is too large to show completely. This is a sample.'}
      </Problem>
      <div class="graph-body">
        <div class="graph-place">
          <canvas
            ref={canvas}
            class="graph"
            tabindex={0}
            role="img"
            aria-labelledby="graph-title"
            aria-describedby="graph-summary graph-keys"
          />
          {isLoaded && topology.peers.length === 0 && <EmptyGraph {...topology} />}
        </div>
        <div class="graph-side">
          <PeerList
            topology={topology}
            selected={selected}
            onSelect={setSelected}
            onHover={(peer) => view?.hover(peer)}
          />
          <PeerDetails {...props} topology={topology} selected={selected} />
        </div>
      </div>
      <Legends peers={topology.peers} onEmphasize={(group) => view?.emphasizeGroup(group)} />
      <p class="graph-keys" id="graph-keys">
        Drag to pan (with two fingers on a touch screen), and scroll or pinch to zoom. Keyboard:
        arrows pan, + and − zoom, and 0 fits the graph.
      </p>
    </Panel>
  )
}

/** Polls the topology, and adds what this page knows about its peers. */
function useTopology({ everyMs, ...resourceOptions }: GraphPanelProps) {
  const resource = useResource<Topology>(`network/topology?limit=${PEERS_MAX}`, resourceOptions)
  usePolling(resource, everyMs)

  const known = useStore(knownPeers)
  const value = resource.value ?? NO_TOPOLOGY
  const topology = useMemo<Topology>(
    () => ({ ...value, peers: value.peers.map((peer) => ({ ...peer, ...known[peer.id] })) }),
    [value, known],
  )

  return { topology, isLoaded: resource.value !== undefined, failure: resource.failure }
}

function summarize({ peers, rooms, links }: Topology): string {
  const members = `${plural(peers.length, 'peer')} in ${plural(rooms.length, 'room')}`
  return `${members}, ${plural(links.length, 'link')}: ${describePaths(links)}. `
}

function ZoomButtons({ view }: { view: GraphView }) {
  return (
    <div class="graph-buttons">
      <button type="button" aria-label="Zoom in" onClick={() => view.zoomBy(ZOOM_STEP)}>
        +
      </button>
      <button type="button" aria-label="Zoom out" onClick={() => view.zoomBy(1 / ZOOM_STEP)}>
        −
      </button>
      <button type="button" onClick={() => view.fit()}>
        Fit
      </button>
    </div>
  )
}

function EmptyGraph({ restricted }: Topology) {
  return restricted ? (
    <p class="graph-empty empty">
      Viewing peers and links requires the admin token. <a href="#admin">Sign in</a>
    </p>
  ) : (
    <p class="graph-empty empty">No peers are online. They appear here once they join a room.</p>
  )
}

// ---- the colours of the peers, and the styles of the links --------------------------------------

interface LegendsProps {
  readonly peers: readonly TopologyPeer[]
  /** Called with the group whose entry has the pointer or the focus. */
  onEmphasize(group: string | undefined): void
}

function Legends({ peers, onEmphasize }: LegendsProps) {
  const members = Map.groupBy(peers, peerGroup)

  return (
    <div class="legends">
      <ul class="legend" aria-label="Groups of peers">
        {GROUPS.filter((group) => members.has(group)).map((group) => (
          <li key={group}>
            <button
              type="button"
              class="peer-group"
              data-group={group}
              style={{ '--swatch': `var(--group-${group})` }}
              onPointerEnter={() => onEmphasize(group)}
              onPointerLeave={() => onEmphasize(undefined)}
              onFocus={() => onEmphasize(group)}
              onBlur={() => onEmphasize(undefined)}
            >
              {groupLabel(group)} ({count(members.get(group)?.length ?? 0)})
            </button>
          </li>
        ))}
      </ul>
      <ul class="legend" aria-label="Links">
        <LinkStyle text="direct" />
        <LinkStyle path="relay" text="relayed" />
        <LinkStyle text={`up to ${FAST_MS} ms`} />
        <LinkStyle speed="middle" text={`up to ${SLOW_MS} ms`} />
        <LinkStyle speed="slow" text="slower, or not measured" />
      </ul>
    </div>
  )
}

function LinkStyle({ path, speed, text }: { path?: string; speed?: string; text: string }) {
  return (
    <li>
      <span class="stroke" data-path={path} data-speed={speed} />
      {text}
    </li>
  )
}
