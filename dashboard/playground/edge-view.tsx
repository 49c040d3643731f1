// The edge between the two users: what it holds for them, and the path that their messages take.
// Everything here is what the clients report, and not what the switches ask for.

import { useState } from 'hono/jsx/dom'
import { plural } from '../format.ts'
import { Pill } from '../ui/pill.tsx'
import type { Stage } from './stage.ts'
import { reachesEdge, TopologyDiagram } from './topology.tsx'
import { findFrames, type TappedFrame } from './wiretap.ts'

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
