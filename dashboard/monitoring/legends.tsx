// Explains the colours of the graph's peers and the styles of its links.

import { count } from '../format.ts'
import { FAST_MS, SLOW_MS } from './graph/scene.ts'
import { GROUPS, groupLabel, peerGroup } from './labels.ts'
import type { TopologyPeer } from './responses.ts'

interface LegendsProps {
  readonly peers: readonly TopologyPeer[]
  /** Called with the group whose entry has the pointer or the focus. */
  onEmphasize(group: string | undefined): void
}

export function Legends({ peers, onEmphasize }: LegendsProps) {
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
