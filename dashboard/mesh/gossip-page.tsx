// The Gossip page: a message spreads among sixteen peers, with the edge and without it.

import { useState } from 'hono/jsx/dom'
import { latency, UNKNOWN } from '../format.ts'
import type { PageProps } from '../router.ts'
import { Field, handleSubmit, Problem, readField } from '../ui/form.tsx'
import { type Column, Panel, Table } from '../ui/panel.tsx'
import { EdgeSwitch, Links, PeerChoice, Progress, usePeers } from './parts.tsx'
import { NAMES } from './peer-group.ts'
import { type Message, Subscribers } from './subscribers.ts'

const RECEIVERS = NAMES.length - 1

const CONFIRMATIONS: Readonly<Record<Message['confirmation'], string>> = {
  waiting: 'Not confirmed by the edge yet',
  confirmed: 'Confirmed by the edge',
  'timed-out': 'Never confirmed by the edge',
  failed: 'Failed',
}

/** The peers have many WebRTC connections, so they run only while the page is shown. */
export function Page({ isVisible }: PageProps) {
  return <div>{isVisible && <Gossip />}</div>
}

function Gossip() {
  const subscribers = usePeers((onChange) => new Subscribers(onChange))
  const [sender, setSender] = useState('Bob')
  const isReady = subscribers.messages.length > 0

  function send(form: HTMLFormElement) {
    void subscribers.send(sender, readField(form, 'text') || 'Hello, everyone!')
  }

  return (
    <div class="mesh gossip">
      <div class="introduction">
        <h2>
          A message reaches everyone, <span>even without the server.</span>
        </h2>
        <p>
          Sixteen real peers in this tab subscribe to a topic with <code>mesh: true</code>. They get
          each message from your edge or from each other, whichever comes first. Cut off the edge to
          see them pass it on.
        </p>
      </div>
      <form onSubmit={handleSubmit(send)}>
        <EdgeSwitch
          group={subscribers}
          isReady={isReady}
          onCut={() => subscribers.send(sender, 'The server is gone. Can you hear me?')}
        />
        <PeerChoice id="gossip-sender" label="From" name={sender} onPick={setSender} />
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
      <Links
        page="gossip"
        group={subscribers}
        focus={subscribers.messages[0]?.sender}
        highlight="has the message"
        onPick={setSender}
      >
        Each peer has only a few neighbours, however large the topic grows. The sender reaches only
        its own, and they pass the message on.
      </Links>
      <Arrivals subscribers={subscribers} />
    </div>
  )
}

function Arrivals({ subscribers }: { subscribers: Subscribers }) {
  const [latest, ...earlier] = subscribers.messages

  return (
    <Panel id="gossip-arrivals" title="Who got it">
      <div class="outcome" role="status">
        {latest ? <Outcome message={latest} /> : <Progress group={subscribers} />}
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
  const passedOn = arrivals.filter(({ isPassedOn }) => isPassedOn).length
  const spread = `Everyone had it after ${latency(slowestMs)}, ${describeSources(fromEdge)}.`

  return passedOn > 0 ? `${spread} It was passed on to ${passedOn} of them.` : spread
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

    const { via, isPassedOn } = arrivals.get(name) ?? {}
    if (isPassedOn) {
      return <mark>{`Passed on, with no link to ${sender}`}</mark>
    }

    const way = via === 'relay' ? 'From the edge' : 'From a peer'
    return via === undefined ? UNKNOWN : <span data-via={via}>{way}</span>
  }

  return [
    { heading: 'Peer', cell: (name) => name },
    { heading: 'After', cell: describeTime },
    { heading: 'How', cell: describeWay },
  ]
}
