// A page whose components use the hooks of the optional features, for tests in Chromium. Each
// component prints what its hooks return.

import { createElement as h, StrictMode, useEffect, useMemo, useState } from 'react'
import { createRoot } from 'react-dom/client'
import * as Y from 'yjs'
import type { Attachment } from '../../client/attachments.ts'
import type { Waypost } from '../../client/index.ts'
import { mail } from '../../client/mail/index.ts'
import { useAgreement } from '../../client/react/experimental.ts'
import * as hooks from '../../client/react.ts'
import { connect } from '../support/connect.ts'

export const root = createRoot(document.body)

interface Props {
  readonly edge: string
  readonly name: string | undefined
}

let shared: Promise<Waypost> | undefined

function clientFor(edge: string): Promise<Waypost> {
  shared ??= connect(edge, { identity: 'me' })
  return shared
}

const button = (text: string, onClick: () => unknown) =>
  h('button', { type: 'button', onClick }, text)

function Notes({ edge, name }: Props) {
  const [notes, { saved, state }] = hooks.useDocument(clientFor(edge), name, {
    password: 'correct horse',
    initial: (doc) => doc.getText().insert(0, `${name}`),
  })
  const text = hooks.useContent(notes, (doc) => doc.getText().toString())

  return button(notes ? `${text}: ${saved}` : state, () => notes?.doc.getText().insert(0, 'the '))
}

function Board({ edge, name }: Props) {
  const [board, { role }] = hooks.useDocument(clientFor(edge), name)
  const text = hooks.useContent(board, (doc) => doc.getText().toString())
  const others = hooks.usePeers(board)
  const [, update] = hooks.usePresence(board)

  return button(`${role} ${text} [${others.map(({ presence }) => presence.x)}]`, () => {
    update({ x: 2 })
    update({ y: 3 })
    board?.doc.getText().insert(0, 'my ')
  })
}

function RoomNotes({ edge, name }: Props) {
  const [room] = hooks.useRoom(clientFor(edge), name, { password: 'correct horse' })
  const [joined, { role }] = hooks.useDocument(room)
  const [named] = hooks.useDocument(clientFor(edge), name ? { room: name } : undefined, {
    password: 'correct horse',
  })
  const text = hooks.useContent(named, (doc) => doc.getText().toString())

  return button(`${role} [${text}]`, () => joined?.doc.getText().insert(0, 'ours'))
}

function News({ edge, name }: Props) {
  const [headline, setHeadline] = useState('')
  const [news, { size }] = hooks.useTopic<string>(clientFor(edge), name)
  const [isOnline] = hooks.useStatus(clientFor(edge), ({ online }) => online)
  hooks.useListener(news, 'message', setHeadline)

  return button(`${isOnline} ${size} ${headline}`, () => {})
}

function Owner({ edge, name }: Props) {
  const [room] = hooks.useRoom(clientFor(edge), name)
  const [agreement, { members }] = useAgreement<string>(room)
  const owner = hooks.useValue(agreement, 'decision', (agreement) => agreement.get('winner')?.value)

  return button(`${members?.length} ${owner}`, () => agreement?.propose('winner', 'ada'))
}

/** Its `connect()` fails, and every hook must report that as state. */
function Failing() {
  shared ??= connect('ftp://edge')
  shared.catch(() => {}) // It fails before the first effect can handle that.

  const results = [
    hooks.useRoom(shared, 'lobby'),
    hooks.useDocument(shared, 'notes'),
    hooks.useTopic(shared, 'news'),
    useAgreement(shared),
    hooks.useChannel(shared, 'mail'),
    hooks.useStatus(shared),
    hooks.useDocuments(shared),
    hooks.useDevices(shared),
  ]

  return button([...new Set(results.map(([, { error }]) => error?.name))].join(), () => {})
}

/** Its identity secret comes from a server that fails at first. */
function Account({ edge, name = '' }: Props) {
  const [waypost, { state, error, signOut }] = hooks.useWaypost(edge, {
    identity: { name, secret: () => fetch(`/secret/${name}`) },
  })
  const [, idle] = hooks.useWaypost(undefined, { identity: name })
  Object.assign(globalThis, { waypost, signOut, signOutWithoutEdge: idle.signOut })

  return button(`${state} ${error?.reason ?? error?.code}`, () => waypost?.signOut())
}

/** A user of a closed edge. */
function Devices({ edge, name = '' }: Props) {
  const [waypost, { state, error, signOut, retry }] = hooks.useWaypost(edge, {
    token: () => fetch('/token'),
    identity: { name, secret: () => fetch('/secret') },
    features: [mail],
  })

  const [isOnline] = hooks.useStatus(waypost, ({ online }) => online)
  const [devices, list] = hooks.useDevices(waypost)
  const text = waypost
    ? `${isOnline} ${list.error ? 'failed' : devices?.length}`
    : `${state} ${error?.reason ?? error?.code}`
  Object.assign(globalThis, { signOut })

  return button(text, () => signOut({ discardUnsent: true }).then(retry))
}

/** Opens nothing but the client, which must notice by itself that the login has ended. */
function Login({ edge, name = '' }: Props) {
  const [waypost, { error, retry }] = hooks.useWaypost(edge, {
    token: () => fetch('/token'),
    identity: { name, secret: () => fetch('/secret') },
    features: [mail],
  })

  const [isOnline] = hooks.useStatus(waypost, ({ online }) => online)
  return button(`${isOnline} ${error?.code}`, retry)
}

/** Every text that `Member` has rendered. */
export const shown = new Set<string>()

/** A logged-in user whose access comes and goes. `name` replaces the room's document. */
function Member({ edge, name }: Props) {
  const [waypost, { error }] = hooks.useWaypost(edge, { auth: '/login' })
  const [, room] = hooks.useRoom(waypost, 'acme/board')
  const doc = useMemo(() => new Y.Doc(), [])
  const [, board] = hooks.useDocument(
    waypost,
    name ?? { room: 'acme/board' },
    name ? { doc } : { password: 'secret' },
  )

  const describe = (status: hooks.HandleStatus) => status.error?.code ?? status.state
  const text = waypost
    ? `${waypost.claims?.role}, room: ${describe(room)}, board: ${describe(board)} ${board.role}`
    : `${error?.code}`
  shown.add(text)

  return button(text, () => {})
}

/** Crashes if a hook returns a closed handle, as an effect that used the handle would. */
function Team({ edge, name = '' }: Props) {
  const [waypost, { state, signOut }] = hooks.useWaypost(edge, { identity: name, features: [mail] })
  const [history] = hooks.useMailHistory(waypost, 'dm')
  const [notes] = hooks.useDocument(waypost, 'notes')
  const [room] = hooks.useRoom(waypost, 'vote-team')
  const [agreement] = useAgreement(room)
  const handles = [history, notes, room, agreement].filter((handle) => handle !== undefined)

  useEffect(() => {
    if (handles.some((handle) => handle.state === 'closed')) {
      throw new Error('a hook has returned a closed handle')
    }
  })

  return button(`${state} ${handles.length}`, () => signOut({ discardUnsent: true }))
}

/** `name` is the user, who writes to `other`. A click opens their conversation and sends a file. */
function Messenger({ edge, name = '' }: Props) {
  const other = name.startsWith('ada') ? name.replace('ada', 'bob') : name.replace('bob', 'ada')
  const [waypost] = hooks.useWaypost(edge, {
    token: () => fetch('/token'),
    identity: { name, secret: () => fetch('/secret') },
    features: [mail],
  })
  const [room] = hooks.useRoom(waypost, 'team')
  const people = [...hooks.usePeople(room).keys()].map((userId) => userId.slice(0, 3))

  const [isOpen, setOpen] = useState(false)
  const [history, { unread }] = hooks.useMailHistory<{ file: Attachment }>(waypost, 'dm')
  const [first] = hooks.useConversation(history, isOpen ? other : undefined)
  const [url] = hooks.useAttachment(waypost, first?.content.file)

  const onClick = () => {
    setOpen(true)
    return history?.send({ file: new File(['a photo'], 'photo.png') }, { to: { userId: other } })
  }

  const file = url && first?.content.file.document ? first.content.file.name : 'no file'
  return button(history ? `[${people}] ${unread?.get(other) ?? 0} unread, ${file}` : '', onClick)
}

/** `name` is the attachment as JSON, so each render passes a new object to the hook. */
function Photo({ edge, name = 'null' }: Props) {
  const [url, status] = hooks.useAttachment(clientFor(edge), JSON.parse(name))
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
  Messenger,
}

/** Renders a component `count` times. */
export function render(component: keyof typeof COMPONENTS, props: Props, count = 1): void {
  const copies = Array.from({ length: count }, (_, key) =>
    h(COMPONENTS[component], { ...props, key }),
  )
  root.render(h(StrictMode, null, copies))
}
