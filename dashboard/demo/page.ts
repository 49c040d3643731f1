// The Try it page: a small chat that shows how each peer is connected. It uses only the public API,
// as any application would. The markup is in index.html. Any client of the edge can join the same
// room, so names and messages from peers are treated as untrusted.

import { connect, type HandleState, type Peer, type Room, type Status } from '../../client/index.ts'
import { announce, find, make, onSubmit, setChildren, setPill, setText, type Tone } from '../dom.ts'
import { checkHealth } from '../edge/health.ts'
import { clock, count, latency } from '../format.ts'
import { addressOf, type Page } from '../router.ts'
import { sanitize } from '../untrusted-text.ts'

/** The edge that serves this page. It may be mounted below a path. */
const EDGE = new URL('.', location.href).href.replace(/\/$/, '')
/**
 * Keeps test rooms apart from the application's rooms. A separate network would not do, because
 * most edges allow only the default one.
 */
const ROOM_PREFIX = 'waypost-dashboard/'
/** The peer list is polled, because round-trip times change without an event. */
const REFRESH_MS = 1_000
const PEERS_SHOWN_MAX = 50
const LINES_MAX = 200

const STATES: Readonly<Record<HandleState, readonly [Tone, string, string]>> = {
  connecting: ['relay', 'Joining…', 'Waiting for the edge.'],
  connected: [
    'good',
    'Joined',
    'Tabs and devices in this room connect directly, with end-to-end encryption.',
  ],
  reconnecting: [
    'relay',
    'Reconnecting…',
    'The edge is unreachable. Direct connections stay open.',
  ],
  closed: ['bad', 'Disconnected', 'The room was closed.'],
}

const NOT_DIRECT: Readonly<Record<string, string>> = {
  'relay-only': 'one side has chosen relay only',
  'no-webrtc': 'one side has no WebRTC',
  'too-many': 'one side has reached its connection limit',
  'no-answer': 'the peer did not respond',
  'no-path': 'the connection attempt timed out',
  'ice-failed': 'a firewall or NAT blocks the connection',
  'not-supported': 'the browsers are incompatible',
}

const element = (id: string) => find(document, `#${id}`, HTMLElement)
const input = (id: string) => find(document, `#${id}`, HTMLInputElement)
const form = (id: string) => find(document, `#${id}`, HTMLFormElement)
const nameOf = ({ presence: { name } }: Peer) =>
  (typeof name === 'string' && sanitize(name, 32)) || 'Unnamed'

let roomName = ''
let room: Room | undefined
/** Aborted when we leave the current room. */
let session = new AbortController()

export function open(): Page {
  input('name').value = `Guest ${Math.floor(Math.random() * 10_000)}`
  input('name').addEventListener('change', publishName)
  input('relay-only').addEventListener('change', join)
  element('join-again').addEventListener('click', join)
  onSubmit(form('room-form'), () => location.assign(addressOf('try', input('room').value.trim())))
  onSubmit(form('composer'), send)
  return {
    show(wanted) {
      const next = wanted || roomName || 'lobby'
      if (next === roomName) return
      roomName = next
      setText(element('room-name'), sanitize(roomName, 48))
      setText(element('snippet-edge'), EDGE)
      setText(element('snippet-room'), JSON.stringify(ROOM_PREFIX + roomName))
      element('another-tab').setAttribute('href', addressOf('try', roomName))
      void join()
    },
    // We stay in the room, so that we appear on the Network page.
    hide() {},
  }
}

async function join(): Promise<void> {
  session.abort()
  session = new AbortController()
  const { signal } = session
  showState('quiet', 'Connecting…', '')
  try {
    const waypost = await connect(EDGE, { relayOnly: input('relay-only').checked, signal })
    signal.addEventListener('abort', () => void waypost.close())
    const joined = await waypost.join(ROOM_PREFIX + roomName, {
      presence: { name: input('name').value },
      signal,
    })
    room = joined
    publishName() // The name may have changed while we were joining.
    const refresh = () => showPeers(joined.peers, waypost.status().links)
    const timer = setInterval(refresh, REFRESH_MS)
    signal.addEventListener('abort', () => clearInterval(timer))
    waypost.on('status', refresh)
    for (const event of ['join', 'leave', 'update'] as const) joined.on(event, refresh)
    joined.on('join', (peer) => addNote(`${nameOf(peer)} joined`))
    joined.on('leave', (peer) => addNote(`${nameOf(peer)} left`))
    joined.on('state', (state, error) => {
      if (signal.aborted) return
      const [tone, label, detail] = STATES[state]
      showState(tone, label, error?.message ?? detail)
      checkHealth()
    })
    joined.channel('chat').on('message', (text, { from, via }) => {
      if (typeof text !== 'string') return
      addMessage(nameOf(from), text, via)
      announce(`${nameOf(from)}: ${sanitize(text, 200)}`)
    })
    element('send').removeAttribute('disabled')
    refresh()
    showState(...STATES[joined.state])
  } catch (error) {
    if (!signal.aborted) showState('bad', 'Disconnected', (error as Error).message)
  }
}

function publishName(): void {
  if (room?.state !== 'closed') room?.updatePresence({ name: input('name').value })
}

async function send(): Promise<void> {
  const text = input('text').value.trim()
  if (room === undefined || text === '') return
  form('composer').reset()
  const receipt = addMessage('You', text, 'sending…')
  const [receivers, startMs] = [room.peers.length, performance.now()]
  try {
    const { via } = await room.channel('chat').send(text)
    if (receivers === 0) return setPill(receipt, 'quiet', 'nobody else is here')
    // With several receivers, `send()` resolves as soon as one of them has the message.
    setPill(
      receipt,
      'good',
      `${receivers === 1 ? 'delivered' : 'sent'} · ${via} · ${latency(performance.now() - startMs)}`,
    )
  } catch (error) {
    setPill(receipt, 'bad', `not delivered: ${(error as Error).message}`)
    announce('Your message was not delivered')
  }
}

function showState(tone: Tone, label: string, detail: string): void {
  setPill(element('room-pill'), tone, label)
  setText(element('room-why'), sanitize(detail, 120))
  element('join-again').hidden = tone !== 'bad'
  announce(label)
}

function showPeers(peers: readonly Peer[], links: Status['links']): void {
  const rows = peers.slice(0, PEERS_SHOWN_MAX).map((peer) => {
    const { via, connectionId } = peer
    const { notDirect, roundTripMs = null } =
      links.find((link) => link.connectionId === connectionId) ?? {}
    return make(
      'li',
      { class: 'person' },
      make('bdi', { class: 'name' }, nameOf(peer)),
      make('span', { class: 'trip' }, latency(roundTripMs)),
      make(
        'span',
        { class: 'badge', 'data-tone': via === 'direct' ? 'good' : via ? 'relay' : 'bad' },
        via ?? 'offline',
      ),
      make('span', { class: 'way' }, describePath(via, notDirect)),
    )
  })
  if (peers.length > rows.length)
    rows.push(make('li', { class: 'empty' }, `and ${count(peers.length - rows.length)} more`))
  setText(element('people-count'), count(peers.length))
  element('people-empty').hidden = peers.length > 0
  setChildren(element('people'), rows)
}

function describePath(via: Peer['via'], notDirect: string | undefined): string {
  if (via === 'direct') return 'Connected directly'
  if (notDirect !== undefined) return `Not direct: ${NOT_DIRECT[notDirect] ?? notDirect}`
  return via === undefined
    ? 'Currently unreachable'
    : 'Relayed by the edge until a direct connection opens'
}

/** Adds a message to the chat, and returns the element that shows its delivery state. */
function addMessage(name: string, text: string, state: string): HTMLElement {
  const receipt = make('span', { class: 'receipt' }, state)
  const who = make(
    'p',
    { class: 'who' },
    make('bdi', { class: 'name' }, name),
    receipt,
    make('time', {}, clock(Date.now())),
  )
  addLine(
    make(
      'li',
      { class: 'message' },
      who,
      make('p', { class: 'text', dir: 'auto' }, sanitize(text, 1_000)),
    ),
  )
  return receipt
}

function addNote(text: string): void {
  addLine(make('li', { class: 'note' }, text))
  announce(text)
}

/** Appends a line to the chat and scrolls to it, unless the user has scrolled up. */
function addLine(line: HTMLElement): void {
  const chat = element('chat')
  const wasAtEnd = chat.scrollHeight - chat.scrollTop - chat.clientHeight < 40
  chat.append(line)
  if (chat.childElementCount > LINES_MAX) chat.firstElementChild?.remove()
  if (wasAtEnd) chat.scrollTop = chat.scrollHeight
}
