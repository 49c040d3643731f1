// The edge between the two users: what it holds for them, and the path that their messages take.
// Everything here is what the clients report, and not what the switches ask for.

import { useState } from 'hono/jsx/dom'
import { latency, plural } from '../format.ts'
import { Pill } from '../ui/panel.tsx'
import type { User } from './device/user.ts'
import { findFrames, type Stage, type TappedFrame } from './stage.ts'

interface StageProps {
  readonly stage: Stage | undefined
}

/** Pings and acknowledgements would push the frames with content out of view. */
const PING_BYTES_MAX = 8
const FRAMES_SHOWN = 30
const FRAME_BYTES_SHOWN = 64

/** `stage` is undefined until the users have connected. `isTapped` shows the raw traffic. */
export function EdgeView({ stage, isTapped }: StageProps & { isTapped: boolean }) {
  const isCutOff = stage !== undefined && !reachesEdge(stage.ada) && !reachesEdge(stage.bob)

  return (
    <section class="edge-view" aria-label="The edge">
      <div class={isCutOff ? 'edge-card cut-off' : 'edge-card'}>
        <header>
          <img src="icon.svg" alt="" width="26" height="26" />
          <h3>Your edge</h3>
          {isCutOff ? (
            <Pill tone="bad">Out of their reach</Pill>
          ) : (
            <small>{isTapped ? 'Its traffic, without pings' : 'The server you deploy'}</small>
          )}
        </header>
        {isTapped && stage ? <Frames frames={stage.wiretap.frames} /> : <Services stage={stage} />}
      </div>
      <TopologyDiagram stage={stage} />
    </section>
  )
}

function Services({ stage }: StageProps) {
  const others = stage?.ada.room.peers.filter(({ state }) => state === 'connected') ?? []
  const peers = reachesEdge(stage?.ada) ? others.length + 1 : 0
  const waitingMail = stage ? stage.ada.waitingMail.size + stage.bob.waitingMail.size : 0
  const notes = stage ? 1 : 0
  const files = stage?.ada.publishedFiles.size ?? 0

  const services = [
    { name: 'Room', purpose: 'Connects people who are online', count: peers, noun: 'peer' },
    { name: 'Documents', purpose: 'Keep shared edits, encrypted', count: notes, noun: 'document' },
    {
      name: 'Mailboxes',
      purpose: 'Keep mail for offline people',
      count: waitingMail,
      noun: 'message',
    },
    { name: 'DHT', purpose: 'Finds public files by their hash', count: files, noun: 'file' },
  ]

  return (
    <ul class="services">
      {services.map(({ name, purpose, count, noun }) => (
        <li key={name}>
          <b>{name}</b>
          <small>{purpose}</small>
          <span class={count > 0 ? 'amount in-use' : 'amount'}>{plural(count, noun)}</span>
        </li>
      ))}
    </ul>
  )
}

function Frames({ frames }: { frames: readonly TappedFrame[] }) {
  const [query, setQuery] = useState('')
  const withoutPings = frames.filter(({ bytes }) => bytes.length > PING_BYTES_MAX)
  const found = query === '' ? withoutPings : findFrames(withoutPings, query)

  return (
    <div class="wiretap">
      <p class="search">
        <input
          type="search"
          aria-label="Search the frames"
          placeholder="Search for a word"
          onInput={({ currentTarget }) => setQuery((currentTarget as HTMLInputElement).value)}
        />
        <output>{query && `In ${found.length} of ${plural(withoutPings.length, 'frame')}`}</output>
      </p>
      <FrameList frames={found} />
    </div>
  )
}

function FrameList({ frames }: { frames: readonly TappedFrame[] }) {
  const newestFirst = frames.slice(-FRAMES_SHOWN).reverse()

  return (
    // biome-ignore lint/a11y/noNoninteractiveTabindex: a keyboard must be able to scroll it
    <ol class="frames" tabIndex={0} aria-label="Frames, newest first">
      {newestFirst.map(({ key, user, direction, url, bytes }) => (
        <li key={key} data-user={user}>
          <b>{direction === 'sent' ? `${user} → edge` : `edge → ${user}`}</b>
          <span>{`${routeName(url)} · ${plural(bytes.length, 'byte')}`}</span>
          <code>{printBytes(bytes)}</code>
        </li>
      ))}
    </ol>
  )
}

/** Shortens a socket's URL to the start of its path, such as /v1/rooms. */
function routeName(url: string): string | undefined {
  return /\/v\d+\/\w+/.exec(url)?.[0]
}

/** Prints bytes as a hex dump's text column does, so that anything unencrypted would be legible. */
function printBytes(bytes: Uint8Array): string {
  return String.fromCharCode(...bytes.subarray(0, FRAME_BYTES_SHOWN)).replace(/[^ -~]/g, '·')
}

// ---- the diagram --------------------------------------------------------------------------------
//
// It shows how Ada, Bob and their guests are connected. The edge is not part of it: the two wires
// that leave at the top lead to the card above, which shows the edge.

/** The places in the diagram. Guests beyond these are only counted. */
const ADA = { name: 'Ada', x: 30, y: 72 }
const BOB = { name: 'Bob', x: 310, y: 72 }
const GUEST_PLACES = [
  { x: 142, y: 140 },
  { x: 198, y: 140 },
  { x: 86, y: 132 },
  { x: 254, y: 132 },
  { x: 30, y: 140 },
  { x: 310, y: 140 },
]

const reachesEdge = (user: User | undefined) => user?.room.state === 'online'

/** Draws the users and their wires. The stylesheet colours each wire by its `data-wire`. */
function TopologyDiagram({ stage }: { stage: Stage | undefined }) {
  const { path, label } = describePath(stage)

  // A wire to the edge is idle while Ada and Bob chat over their direct link.
  const edgeWireState = (user: User | undefined) => {
    if (!reachesEdge(user)) {
      return 'cut'
    }

    return path === 'direct' ? 'idle' : 'relay'
  }

  const guests = placeGuests(stage)

  return (
    <svg class="topology" data-path={path} viewBox="0 0 340 176" role="img" aria-label={label}>
      <g class="guest-wires">
        {guests.map(({ key, x, y, wireToAda, wireToBob }) => (
          <g key={key}>
            <path data-wire={wireToAda} d={`M${ADA.x} ${ADA.y} L${x} ${y}`} />
            <path data-wire={wireToBob} d={`M${BOB.x} ${BOB.y} L${x} ${y}`} />
          </g>
        ))}
      </g>
      <path data-wire={edgeWireState(stage?.ada)} d={`M${ADA.x} ${ADA.y} C30 20 85 40 85 0`} />
      <path data-wire={edgeWireState(stage?.bob)} d={`M255 0 C255 40 310 20 ${BOB.x} ${BOB.y}`} />
      <path data-wire={path === 'direct' ? 'direct' : 'cut'} d={`M${ADA.x} ${ADA.y} H${BOB.x}`} />

      <g class="path-label">
        <rect x="100" y="58" width="140" height="28" rx="14" />
        <text x="170" y="72">
          {label}
        </text>
      </g>
      {[ADA, BOB].map(({ name, x, y }) => (
        <g key={name} data-user={name}>
          <circle cx={x} cy={y} r="22" />
          <text x={x} y={y}>
            {name}
          </text>
        </g>
      ))}
      {guests.map(({ key, name, x, y }) => (
        <g key={key} class="guest">
          <circle cx={x} cy={y} r="9" />
          <text x={x} y={y + 21}>
            {name}
          </text>
        </g>
      ))}
    </svg>
  )
}

/** Gives a place to each guest that Ada sees, and finds how it is connected to her and to Bob. */
function placeGuests(stage: Stage | undefined) {
  return GUEST_PLACES.flatMap((place, index) => {
    const guest = stage?.ada.guests[index]
    if (guest === undefined) {
      return []
    }

    const seenByBob = stage?.bob.guests.find(({ key }) => key === guest.key)
    const wireToAda = guest.via ?? 'cut'
    const wireToBob = seenByBob?.via ?? 'cut'
    return [{ key: guest.key, name: guest.name, ...place, wireToAda, wireToBob }]
  })
}

/** Returns the path that a message from Ada to Bob would take now. */
function describePath(stage: Stage | undefined) {
  // Ada's `friend` is Bob, as long as she can reach him in the room.
  const via = stage?.ada.friend?.via
  if (via === undefined) {
    return reachesEdge(stage?.ada)
      ? { path: 'mailbox', label: 'To Bob’s mailbox' }
      : { path: 'none', label: 'No connection' }
  }

  const name = via === 'direct' ? 'Direct' : 'Relayed'
  const roundTripMs = stage?.ada.roundTripMs
  return {
    path: via,
    label: roundTripMs === undefined ? name : `${name} · ${latency(roundTripMs)}`,
  }
}
