// The Gossip page: a message spreads among six peers, with the edge and without it.

import { useLayoutEffect, useState } from 'hono/jsx/dom'
import { latency, plural, UNKNOWN } from '../format.ts'
import { useGraph } from '../monitoring/graph/use-graph.ts'
import type { PageProps } from '../router.ts'
import { Field, handleSubmit, Problem, readField } from '../ui/form.tsx'
import { type Column, Panel, Pill, Table } from '../ui/panel.tsx'
import { useRefresh } from '../ui/refresh.ts'
import { Switch } from '../ui/switch.tsx'
import { LINKS_EXPECTED, type Message, NAMES, Subscribers } from './subscribers.ts'

const RECEIVERS = NAMES.length - 1

const CONFIRMATIONS: Readonly<Record<Message['confirmation'], string>> = {
  waiting: 'Not confirmed by the edge yet',
  confirmed: 'Confirmed by the edge',
  'timed-out': 'Never confirmed by the edge',
  failed: 'Failed',
}

/** The peers have thirty WebRTC connections, so they run only while the page is shown. */
export function Page({ isVisible }: PageProps) {
  return <div>{isVisible && <Gossip />}</div>
}

function Gossip() {
  const refresh = useRefresh(true)
  const [subscribers] = useState(() => new Subscribers(refresh))
  const [sender, setSender] = useState('Bob')
  const isReady = subscribers.messages.length > 0

  useLayoutEffect(() => {
    const visit = new AbortController()
    void subscribers.start(visit.signal)
    return () => visit.abort()
  }, [subscribers])

  function send(form: HTMLFormElement) {
    void subscribers.send(sender, readField(form, 'text') || 'Hello, everyone!')
  }

  return (
    <div class="gossip">
      <div class="introduction">
        <h2>
          A message reaches everyone, <span>even without the server.</span>
        </h2>
        <p>
          Six real peers in this tab subscribe to a topic with <code>mesh: true</code>. They get
          each message from your edge or from each other, whichever comes first. Cut off the edge to
          see the difference.
        </p>
      </div>
      <form onSubmit={handleSubmit(send)}>
        <Switch
          title="Cut off the edge"
          isOn={subscribers.isEdgeCut}
          disabled={!isReady}
          onClick={() => subscribers.toggleEdge(sender)}
        />
        <Field for="gossip-sender" label="From">
          <select
            id="gossip-sender"
            value={sender}
            onChange={({ currentTarget }) => setSender((currentTarget as HTMLSelectElement).value)}
          >
            {NAMES.map((name) => (
              <option key={name} value={name}>
                {name}
              </option>
            ))}
          </select>
        </Field>
        <Field for="gossip-text" label="Message">
          <input
            id="gossip-text"
            name="text"
            placeholder="Hello, everyone!"
            maxLength={100}
            autocomplete="off"
          />
        </Field>
        <button type="submit" class="primary" disabled={!isReady}>
          Send
        </button>
      </form>
      <Problem>{subscribers.problem}</Problem>
      <Links subscribers={subscribers} onPick={setSender} />
      <Arrivals subscribers={subscribers} />
    </div>
  )
}

interface Props {
  readonly subscribers: Subscribers
}

function Links({ subscribers, onPick }: Props & { onPick(name: string): void }) {
  const { topology, onlineCount, directLinkCount } = subscribers
  const { canvas } = useGraph(topology, (name) => name && onPick(name))

  const summary = (
    <p id="gossip-summary">
      <Pill tone={directLinkCount > 0 ? 'good' : 'quiet'}>
        {plural(directLinkCount, 'direct link')}
      </Pill>{' '}
      <Pill tone={subscribers.isEdgeCut ? 'bad' : 'quiet'}>
        {`${onlineCount} of ${NAMES.length} reach the edge`}
      </Pill>
    </p>
  )

  return (
    <Panel id="gossip-links" title="Links" beside={summary}>
      <div class="graph-place">
        <canvas
          ref={canvas}
          class="graph"
          tabindex={0}
          role="img"
          aria-labelledby="gossip-links-title"
          aria-describedby="gossip-summary"
        />
      </div>
      <ul class="legend" aria-label="Legend">
        <li>
          <span class="halo" /> has the message
        </li>
        <li>
          <span class="stroke" /> direct link (thicker if faster)
        </li>
        <li>
          <span class="stroke" data-path="relay" /> relayed link
        </li>
      </ul>
      <small>
        Below ten subscribers, everyone links to everyone. In a larger topic, each has about six
        neighbours, who pass messages on.
      </small>
    </Panel>
  )
}

function Arrivals({ subscribers }: Props) {
  const [latest, ...earlier] = subscribers.messages

  return (
    <Panel id="gossip-arrivals" title="Who got it">
      <div class="outcome" role="status">
        {latest ? <Outcome message={latest} /> : <Progress subscribers={subscribers} />}
      </div>
      {latest && <Table label="Arrivals" columns={listColumns(latest)} rows={NAMES} />}
      <ol class="earlier" aria-label="Earlier messages">
        {earlier.map((message) => (
          <li key={message.payload}>
            <Outcome message={message} />
          </li>
        ))}
      </ol>
    </Panel>
  )
}

function Progress({ subscribers: { onlineCount, directLinkCount } }: Props) {
  const step = onlineCount < NAMES.length ? 'subscribing' : 'linking to each other'

  return (
    <label>
      {`The peers are ${step}…`}
      <progress value={onlineCount + directLinkCount} max={NAMES.length + LINKS_EXPECTED} />
    </label>
  )
}

function Outcome({ message }: { message: Message }) {
  return (
    <p>
      <b>{`${message.sender}: “${message.text}”`}</b> {describeSpread(message)}
    </p>
  )
}

function describeSpread(message: Message): string {
  const arrivals = [...message.arrivals.values()]
  if (arrivals.length < RECEIVERS) {
    return `So far, it has reached ${arrivals.length} of ${RECEIVERS}.`
  }

  const slowestMs = Math.max(...arrivals.map(({ afterMs }) => afterMs))
  const fromEdge = arrivals.filter(({ via }) => via === 'relay').length
  return `Everyone had it after ${latency(slowestMs)}, ${describeSources(fromEdge)}.`
}

function describeSources(fromEdge: number): string {
  switch (fromEdge) {
    case 0:
      return 'without the edge'
    case RECEIVERS:
      return 'from the edge'
    default:
      return `${fromEdge} from the edge and ${RECEIVERS - fromEdge} from a peer`
  }
}

function listColumns({ sender, arrivals, confirmation }: Message): Column<string>[] {
  const describeTime = (name: string) =>
    name === sender ? 'Sent it' : latency(arrivals.get(name)?.afterMs ?? null)

  const describeWay = (name: string) => {
    if (name === sender) {
      return CONFIRMATIONS[confirmation]
    }

    const via = arrivals.get(name)?.via
    const way = via === 'relay' ? 'From the edge' : 'From a peer'
    return via === undefined ? UNKNOWN : <span data-via={via}>{way}</span>
  }

  return [
    { heading: 'Peer', cell: (name) => name },
    { heading: 'After', cell: describeTime },
    { heading: 'How', cell: describeWay },
  ]
}
