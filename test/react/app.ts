// A page with React components, which tests mount in Chromium.

import { Activity, type ActivityProps, createElement as h, StrictMode, useState } from 'react'
import { createRoot, type Root } from 'react-dom/client'
import { hostMap } from '../../client/documents/index.ts'
import {
  useChannel,
  useContent,
  useDocument,
  useGame,
  useListener,
  usePeers,
  usePresence,
  useRoom,
} from '../../client/react/index.ts'
import { connect } from '../support/connect.ts'

interface Cursor {
  readonly name: string
  readonly x?: number
}

/** How often each component has rendered. */
export const renders = { names: 0 }

export interface AppOptions {
  readonly edge: string
  readonly room: string
  readonly name: string
}

let root: Root | undefined

/**
 * A new key replaces the components. Hiding and showing them runs their effects again but keeps
 * their state, as a hot reload does.
 */
export let rerender: (key: string, mode?: 'visible' | 'hidden') => void

/** Mounts the app in StrictMode, which mounts each component twice. */
export function mount({ edge, room, name }: AppOptions): void {
  const waypost = connect(edge)

  function Cursors() {
    const [joined, { state, error }] = useRoom<Cursor>(waypost, room, {
      presence: { name },
      timeoutMs: 3_000,
    })
    const [presence, update] = usePresence(joined)
    const peers = usePeers(joined)
    const [heard, setHeard] = useState<readonly string[]>([])
    const chat = joined?.channel<string, string>('chat')
    useListener(chat, 'message', (text, { from }) => {
      setHeard([...heard, `${from.presence.name}: ${text}`])
      return `${name} heard ${text}`
    })

    const ask = async () => {
      const [to] = peers
      if (to !== undefined) {
        setHeard([...heard, String(await chat?.request('hello', { to }))])
      }
    }

    if (joined === undefined) {
      return h('p', { id: 'joining' }, `${state} ${error?.code}`)
    }

    return h(
      'main',
      null,
      h(
        'button',
        { id: 'move', type: 'button', onClick: () => update({ x: (presence.x ?? 0) + 1 }) },
        'Move',
      ),
      h('button', { id: 'ask', type: 'button', onClick: ask }, 'Ask'),
      h('p', { id: 'me' }, `${presence.name} ${presence.x ?? 0}`),
      h(
        'p',
        { id: 'peers' },
        peers.map((peer) => `${peer.presence.name} ${peer.presence.x ?? 0}`).join(),
      ),
      h('p', { id: 'heard' }, heard.join()),
    )
  }

  function Names() {
    renders.names++
    const names = usePeers(useRoom<Cursor>(waypost, room)[0], ({ presence }) => ({
      name: presence.name,
    }))

    return h('p', { id: 'names' }, names.map(({ name }) => name).join())
  }

  root = createRoot(document.body)
  rerender = (key, mode = 'visible') =>
    root?.render(
      h(
        StrictMode,
        null,
        h(Activity, { key, mode } as object as ActivityProps, h(Cursors), h(Names)),
      ),
    )

  rerender('first')
}

/** Mounts a component that joins the room with the password typed into its input field. */
export function mountWithPassword({ edge, room, name }: AppOptions): void {
  const waypost = connect(edge)

  function Protected() {
    const [password, setPassword] = useState('first')
    const [joined, { state }] = useRoom<Cursor>(waypost, room, {
      password,
      presence: { name },
    })
    const names = usePeers(joined, (peer) => peer.presence.name)
    const onChange = ({ target }: { readonly target: HTMLInputElement }) =>
      setPassword(target.value)

    return h(
      'main',
      null,
      h('input', { onChange }),
      h('p', { id: 'state' }, [state, password, ...names].join()),
    )
  }

  root = createRoot(document.body)
  root.render(h(StrictMode, null, h(Protected)))
}

/** Mounts a game whose players add to a total. */
export function mountGame({ edge, room }: AppOptions): void {
  const waypost = connect(edge)

  function Counter() {
    const [joined] = useRoom(waypost, room, { password: 'secret' })
    const [game] = useGame(joined, {
      seats: 2,
      initial: () => ({ total: 0 }),
      moves: { add: (state, amount: number) => (state.total += amount) },
    })

    const text = `seat ${game?.seat}, total ${game?.state.total}`
    return h('button', { id: 'add', type: 'button', onClick: () => game?.move('add', 2) }, text)
  }

  createRoot(document.body).render(h(StrictMode, null, h(Counter)))
}

/** Mounts a game that publishes in a lobby. Each click makes a move, and opens another lobby. */
export function mountPublishingGame({ edge, room }: AppOptions): void {
  const waypost = connect(edge)
  const secret = { password: 'secret' }

  function Counter() {
    const [total, setTotal] = useState<number>()
    const [joined] = useRoom(waypost, room, secret)
    const lobbyName = total === undefined ? undefined : { room: `${room}-lobby-${total}` }
    const [lobby] = useDocument(waypost, lobbyName, secret)
    const [game] = useGame(joined, {
      seats: 1,
      initial: () => ({ total: 0 }),
      moves: { add: (state) => ++state.total },
      publish: { document: lobby, name: 'totals', select: (state) => state.total },
    })

    const published = useContent(lobby, (doc) => hostMap(doc, 'totals').get(room))
    const onClick = async () => setTotal(await game?.move('add'))
    const text = `seat ${game?.seat}, lobby ${total}, published ${published}`
    return h('button', { id: 'add', type: 'button', onClick }, text)
  }

  createRoot(document.body).render(h(StrictMode, null, h(Counter)))
}

export function unmount(): void {
  root?.unmount()
}

/** Mounts a component whose room and channel have the name `null` until its button is clicked. */
export function mountWithoutName({ edge, room }: AppOptions): void {
  const waypost = connect(edge)
  function Later() {
    const [name, setName] = useState<string | null>(null)
    const [, { state }] = useRoom(waypost, name)

    // By the time that this is joined, an invalid name would have failed.
    const [other] = useRoom(waypost, `${room}-other`)
    const [channel, { error }] = useChannel(other, name)
    const text = `${state} ${channel !== undefined} ${error}`

    return other && h('button', { id: 'later', type: 'button', onClick: () => setName(room) }, text)
  }

  createRoot(document.body).render(h(StrictMode, null, h(Later)))
}
