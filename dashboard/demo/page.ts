// The first page: a room in which any two tabs find each other and talk. It uses the public API, as any application would.

import { connect, type Room, type RoomState, type Waypost } from '../../client/index.ts'
import { announce, find, setPill, setText, type Tone } from '../dom.ts'
import { checkHealth } from '../edge/health.ts'
import { addressOf, type Page } from '../router.ts'
import { sanitize } from '../untrusted-text.ts'
import { addNote, openChat } from './chat.ts'
import { sharePointer, showPointers } from './cursors.ts'
import { showPeople } from './people.ts'
import { loadProfile, nameOf, type Profile, saveProfile } from './profile.ts'

/** The edge that serves this page. It may be below a path. */
const EDGE = new URL('.', location.href).href.replace(/\/$/, '')
/** Round trips change without an event. */
const REFRESH_MS = 1_000
/** New names are shown after this time. */
const UPDATE_MS = 100
const ERROR_CHARS_MAX = 120
const ROOM_CHARS_MAX = 48

const STATES: Readonly<Record<RoomState, readonly [Tone, string, string]>> = {
  joined: [
    'good',
    'Joined',
    'Tabs and devices in this room find each other, and talk directly, end-to-end encrypted.',
  ],
  reconnecting: ['relay', 'Reconnecting…', 'The edge is out of reach. Direct connections stay open.'],
  closed: ['bad', 'Not in the room', 'The room was closed.'],
}

const name = find(document, '#name', HTMLInputElement)
const color = find(document, '#color', HTMLInputElement)
const relayOnly = find(document, '#relay-only', HTMLInputElement)

let roomName = ''
let profile = loadProfile()
let room: Room<Profile> | undefined
let send: ((text: string) => Promise<void>) | undefined
/** Aborted when we leave. */
let visit = new AbortController()

async function enter(): Promise<void> {
  visit.abort()
  visit = new AbortController()
  const { signal } = visit
  showState('quiet', 'Connecting…', '')
  try {
    const waypost = await connect(EDGE, { relayOnly: relayOnly.checked, signal })
    signal.addEventListener('abort', () => void waypost.close())
    const joined = await waypost.join<Profile>(roomName, { presence: profile, signal })
    showRoom(waypost, joined, signal)
  } catch (error) {
    if (!signal.aborted) showState('bad', 'Not in the room', (error as Error).message)
  }
}

function showRoom(waypost: Waypost, joined: Room<Profile>, signal: AbortSignal): void {
  room = joined
  joined.updatePresence(profile) // It may have changed while we joined.
  send = openChat(joined)
  find(document, '#send', HTMLButtonElement).disabled = false
  const refresh = () => showPeople(waypost, joined)
  const timer = setInterval(refresh, REFRESH_MS)
  // Pointers move all the time.
  let isDue = false
  const refreshSoon = () => {
    if (isDue) return
    isDue = true
    setTimeout(() => {
      isDue = false
      refresh()
    }, UPDATE_MS)
  }
  signal.addEventListener('abort', () => clearInterval(timer))
  waypost.on('status', refresh)
  sharePointer(joined, signal)
  joined.on('update', () => {
    showPointers(joined)
    refreshSoon()
  })
  joined.on('join', (peer) => {
    refresh()
    addNote(`${nameOf(peer)} joined`)
  })
  joined.on('leave', (peer) => {
    refresh()
    showPointers(joined)
    addNote(`${nameOf(peer)} left`)
  })
  joined.on('state', (state, error) => {
    refresh()
    if (signal.aborted) return
    const [tone, word, why] = STATES[state]
    showState(tone, word, error?.message ?? why)
    checkHealth()
  })
  refresh()
  showState(...STATES[joined.state])
}

function showState(tone: Tone, word: string, why: string): void {
  setPill(find(document, '#room-pill', HTMLElement), tone, word)
  setText(find(document, '#room-why', HTMLElement), sanitize(why, ERROR_CHARS_MAX))
  find(document, '#join-again', HTMLElement).hidden = tone !== 'bad'
  announce(word)
}

function changeProfile(): void {
  profile = { name: name.value.trim() || profile.name, color: color.value }
  saveProfile(profile)
  if (room?.state !== 'closed') room?.updatePresence(profile)
}

/** An application does the same with `import { connect } from 'waypost'`. */
function snippetFor(room: string): string {
  return `const edge = '${EDGE}'
const { connect } =
  await import(edge + '/waypost.js')

const waypost = await connect(edge)
const room = await waypost.join(${JSON.stringify(room)}, {
  presence: { name: 'Console' },
})

const chat = room.channel('chat')
chat.on('message', (text, { from }) => {
  console.log(from.presence.name, 'says', text)
})
await chat.send('Hello, everyone')`
}

/** Its markup is in index.html, because most visitors see it first. */
export function open(): Page {
  name.value = profile.name
  color.value = profile.color
  name.addEventListener('change', changeProfile)
  // Fires with every move in the colour picker. The others see each of them.
  color.addEventListener('input', changeProfile)
  relayOnly.addEventListener('change', () => void enter())
  find(document, '#join-again', HTMLElement).addEventListener('click', () => void enter())
  onSubmit('#room-form', '#room', (room) => {
    location.hash = addressOf('try', room)
  })
  onSubmit('#composer', '#text', (text) => void send?.(text))
  return {
    show(wanted) {
      const next = wanted || roomName || 'lobby'
      if (next === roomName) return
      roomName = next
      // A link may come from anyone, and so may the name in it.
      setText(find(document, '#room-name', HTMLElement), sanitize(roomName, ROOM_CHARS_MAX))
      find(document, '#another-tab', HTMLAnchorElement).href = addressOf('try', roomName)
      setText(find(document, '#snippet', HTMLElement), snippetFor(roomName))
      void enter()
    },
    // We stay in the room, so that the page of the network shows us there.
    hide() {},
  }
}

/** Calls `act` with the text that was entered, and empties the field. */
function onSubmit(form: string, field: string, act: (text: string) => void): void {
  const input = find(document, field, HTMLInputElement)
  find(document, form, HTMLFormElement).addEventListener('submit', (event) => {
    event.preventDefault()
    const text = input.value.trim()
    input.value = ''
    if (text !== '') act(text)
  })
}
