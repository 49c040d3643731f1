// What the Gossip and DHT pages have in common: their peers, the switch, and the graph of links.

import { type Child, useLayoutEffect, useState } from 'hono/jsx/dom'
import { plural } from '../format.ts'
import { useGraph } from '../monitoring/graph/use-graph.ts'
import { Field } from '../ui/form.tsx'
import { Panel, Pill } from '../ui/panel.tsx'
import { useRefresh } from '../ui/refresh.ts'
import { Switch } from '../ui/switch.tsx'
import { NAMES, type PeerGroup } from './peer-group.ts'

/** Runs the peers for as long as the component is shown. */
export function usePeers<Group extends PeerGroup>(create: (onChange: () => void) => Group): Group {
  const refresh = useRefresh(true)
  const [group] = useState(() => create(refresh))

  useLayoutEffect(() => {
    const visit = new AbortController()
    void group.start(visit.signal)
    return () => visit.abort()
  }, [group])

  return group
}

interface SwitchProps {
  readonly group: PeerGroup
  readonly isReady: boolean
  /** Called once the edge has been cut off. */
  onCut(): unknown
}

export function EdgeSwitch({ group, isReady, onCut }: SwitchProps) {
  function toggle() {
    group.toggleEdge()
    if (group.isEdgeCut) {
      onCut()
    }
  }

  return (
    <Switch title="Cut off the edge" isOn={group.isEdgeCut} disabled={!isReady} onClick={toggle} />
  )
}

interface ChoiceProps {
  readonly id: string
  readonly label: string
  readonly name: string
  onPick(name: string): void
}

export function PeerChoice({ id, label, name, onPick }: ChoiceProps) {
  return (
    <Field for={id} label={label}>
      <select
        id={id}
        onChange={({ currentTarget }) => onPick((currentTarget as HTMLSelectElement).value)}
      >
        {NAMES.map((each) => (
          <option key={each} value={each} selected={each === name}>
            {each}
          </option>
        ))}
      </select>
    </Field>
  )
}

interface LinksProps {
  /** The page's name, with which the ids of the panel's elements begin. */
  readonly page: string
  readonly group: PeerGroup
  /** The peer whose links stand out. */
  readonly focus: string | undefined
  /** What a highlighted peer has. */
  readonly highlight: string
  readonly children: Child
  onPick(name: string): void
}

export function Links({ page, group, focus, highlight, children, onPick }: LinksProps) {
  const { topology, onlineCount, directLinkCount } = group
  const { canvas, view } = useGraph(topology, (name) => name && onPick(name))
  useLayoutEffect(() => view?.select(focus), [view, focus])

  const summary = (
    <p id={`${page}-summary`}>
      <Pill tone={directLinkCount > 0 ? 'good' : 'quiet'}>
        {plural(directLinkCount, 'direct link')}
      </Pill>{' '}
      <Pill tone={group.isEdgeCut ? 'bad' : 'quiet'}>
        {`${onlineCount} of ${NAMES.length} reach the edge`}
      </Pill>
    </p>
  )

  return (
    <Panel id={`${page}-links`} title="Links" beside={summary}>
      <div class="graph-place">
        <canvas
          ref={canvas}
          class="graph"
          tabindex={0}
          role="img"
          aria-labelledby={`${page}-links-title`}
          aria-describedby={`${page}-summary`}
        />
      </div>
      <ul class="legend" aria-label="Legend">
        <li>
          <span class="halo" /> {highlight}
        </li>
        <li>
          <span class="stroke" /> direct link (thicker if faster)
        </li>
        <li>
          <span class="stroke" data-path="relay" /> relayed link
        </li>
      </ul>
      <small>{children}</small>
    </Panel>
  )
}

export function Progress({ group: { onlineCount, linkedCount } }: { group: PeerGroup }) {
  const step = onlineCount < NAMES.length ? 'connecting to the edge' : 'linking to each other'

  return (
    <label>
      {`The peers are ${step}…`}
      <progress value={onlineCount + linkedCount} max={2 * NAMES.length} />
    </label>
  )
}
