// A page whose components use the hooks of the optional features, for tests in Chromium. Each
// component prints what its hooks return.

import { createElement as h, type ReactNode, StrictMode, Suspense, useState } from 'react'
import { createRoot } from 'react-dom/client'
import { type Handle, identities } from '../../../client/index.ts'
import { openMail } from '../../../client/mail/index.ts'
import * as hooks from '../../../client/react.ts'

export const root = createRoot(document.body)

interface Props {
  readonly name: string | undefined
}

const button = (text: string, onClick: () => unknown) =>
  h('button', { type: 'button', onClick }, text)

const describe = ({ state, error }: Pick<Handle, 'state' | 'error'>) =>
  `${state} ${error?.reason ?? error?.code}`

function Notes({ name }: Props) {
  const notes = hooks.usePrivateDocument(name, {
    suspend: false,
    initial: (doc) => doc.getText().insert(0, `${name}`),
  })
  const text = hooks.useContent(notes, (doc) => doc.getText().toString())

  return button(`${text}: ${notes?.saved}`, () => notes?.doc.getText().insert(0, 'the '))
}

function Board({ name = '' }: Props) {
  const board = hooks.usePrivateDocument(name)
  const text = hooks.useContent(board, (doc) => doc.getText().toString())
  const others = hooks.usePeers(board)
  const [, update] = hooks.usePresence(board)

  return button(`${board.role} ${text} [${others.map(({ presence }) => presence.x)}]`, () => {
    update({ x: 2 })
    update({ y: 3 })
    board.doc.getText().insert(0, 'my ')
  })
}

function RoomNotes({ name = '' }: Props) {
  const notes = hooks.useDocument(hooks.useRoom(name, { password: 'correct horse' }))
  const text = hooks.useContent(notes, (doc) => doc.getText().toString())

  return button(`${notes.role} [${text}]`, () => notes.doc.getText().insert(0, 'ours'))
}

function News({ name }: Props) {
  const [headline, setHeadline] = useState('')
  const news = hooks.useTopic<string>(name)
  const isOnline = hooks.useStatus(({ online }) => online)
  hooks.useListener(news, 'message', setHeadline)

  return button(`${isOnline} ${news?.size} ${headline}`, () => {})
}

function Owner({ name }: Props) {
  const agreement = hooks.useAgreement<string>(hooks.useRoom(name))
  const owner = hooks.useValue(agreement, 'decision', (agreement) => agreement.get('winner')?.value)

  return button(`${agreement?.members.length} ${owner}`, () => agreement?.propose('winner', 'ada'))
}

/** Its client is refused, and no hook may throw or hide that. */
function Failing() {
  const waypost = hooks.useWaypost()
  const room = hooks.useRoom('lobby')
  hooks.useAgreement(room)
  hooks.useFeed(room, 'chat')

  const results = [
    waypost,
    room,
    hooks.usePrivateDocument('notes', { suspend: false }),
    hooks.useTopic('news'),
    hooks.useDocuments()[1],
    hooks.useDevices()[1],
  ]

  return button([...new Set(results.map((result) => result?.error?.code))].join(), () => {})
}

/** Its identity secret comes from a server that fails at first. */
function Account() {
  const waypost = hooks.useWaypost()
  Object.assign(globalThis, { waypost })

  return button(describe(waypost), () => waypost.signOut())
}

/** A user of a closed edge. */
function Devices({ name = '' }: Props) {
  const waypost = hooks.useWaypost()
  const retry = hooks.useRetry()
  openMail(waypost)

  const isOnline = hooks.useStatus(({ online }) => online)
  const [devices, list] = hooks.useDevices()
  const text = `${isOnline} ${list.error ? 'failed' : devices?.length}`

  const startAfresh = () => identities.forget(name).then(retry)
  return button(waypost.state === 'closed' ? describe(waypost) : text, startAfresh)
}

/** Opens nothing but the client, which must notice by itself that the login has ended. */
function Login() {
  openMail(hooks.useWaypost())
  const text = hooks.useStatus(({ online, error }) => `${online} ${error?.code}`)

  return button(text, hooks.useRetry())
}

/** Every text that `Member` has rendered. */
export const shown = new Set<string>()

/** A logged-in user whose access comes and goes. `name` replaces the room's document. */
function Member({ name }: Props) {
  const waypost = hooks.useWaypost()
  const room = hooks.useRoom('acme/board')
  const ofRoom = hooks.useDocument(room, { suspend: false })
  const board = hooks.usePrivateDocument(name, { suspend: false }) ?? ofRoom

  const outcome = (handle?: Pick<Handle, 'state' | 'error'>): string | undefined =>
    handle?.error?.code ?? handle?.state
  const text =
    waypost.error?.code ??
    `${waypost.claims?.role}, room: ${outcome(room)}, board: ${outcome(board)} ${board?.role}`
  shown.add(text)

  return button(text, () => {})
}

/** Shows the state of its client, and of all that it has open. */
function Team() {
  const waypost = hooks.useWaypost()
  const room = hooks.useRoom('vote-team')
  const notes = hooks.usePrivateDocument('notes', { suspend: false })
  const handles = [waypost, room, hooks.useFeed(notes, 'chat'), hooks.useAgreement(room), notes]

  const states = new Set(handles.map((handle) => handle?.state))
  return button([...states].join(), () => waypost.signOut({ discardUnsent: true }))
}

function People() {
  const people = hooks.usePeople(hooks.useRoom('team'))
  return button(`[${[...people.keys()]}]`, () => {})
}

/** `name` is the attachment as JSON, so each render passes a new object to the hook. */
function Photo({ name = 'null' }: Props) {
  const [url, status] = hooks.useAttachment(JSON.parse(name))
  const { progress, isWaitingForUpload, error } = status
  const outcome = error?.code ?? (isWaitingForUpload ? 'waiting' : undefined)
  Object.assign(globalThis, url && { photoUrl: url })
  return button(`${url?.slice(0, 5)} ${progress} ${outcome}`, () => {})
}

const COMPONENTS = {
  Photo,
  Notes,
  Board,
  RoomNotes,
  News,
  Owner,
  Failing,
  Account,
  Devices,
  Login,
  Member,
  Team,
  People,
} satisfies Record<string, (props: Props) => ReactNode>

function getClientOptions(component: keyof typeof COMPONENTS, name = '') {
  switch (component) {
    case 'Account':
      return { identity: { name, secret: () => fetch(`/secret/${name}`) } }
    case 'Devices':
    case 'Login':
    case 'People':
      return { token: () => fetch('/token'), identity: { name, secret: () => fetch('/secret') } }
    case 'Failing':
      return { auth: () => new Response(null, { status: 403 }) }
    case 'Member':
      return { auth: '/login' }
    default:
      return { identity: 'me' }
  }
}

/** Renders a component `count` times. With none, the provider goes too. */
export function render(
  component: keyof typeof COMPONENTS,
  { edge, name }: Props & { readonly edge: string },
  count = 1,
): void {
  const copies = Array.from({ length: count }, (_, key) => h(COMPONENTS[component], { name, key }))
  const options = { edge, ...getClientOptions(component, name) }

  const page = h(hooks.WaypostProvider, options, h(Suspense, null, copies))
  root.render(h(StrictMode, null, count > 0 && page))
}
