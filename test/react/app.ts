// A page with React components, which tests mount in Chromium.

import { Component, createElement as h, type ReactNode, StrictMode, useState } from 'react'
import { createRoot, type Root } from 'react-dom/client'
import { connect } from '../../client/index.ts'
import { useListener, usePeers, usePresence, useRoom } from '../../client/react/index.ts'

interface Cursor {
  readonly name: string
  readonly x: number
}

/** How often each component has rendered. */
export const renders = { names: 0 }

class Boundary extends Component<{ readonly children: ReactNode }> {
  override state: { readonly code?: string } = {}

  static getDerivedStateFromError = ({ code }: { readonly code: string }) => ({ code })

  override render(): ReactNode {
    return this.state.code === undefined ? this.props.children : h('p', { id: 'error' }, this.state.code)
  }
}

export interface AppOptions {
  readonly edge: string
  readonly room: string
  readonly name: string
}

let root: Root | undefined

/** Mounts the app in StrictMode, which mounts each component twice. */
export function mount({ edge, room, name }: AppOptions): void {
  const waypost = connect(edge, { joinTimeoutMs: 3_000 })

  function Cursors() {
    const joined = useRoom<Cursor>(waypost, room, { presence: { name } })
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
      if (to !== undefined) setHeard([...heard, String(await chat?.request('hello', { to }))])
    }
    if (joined === undefined) return h('p', { id: 'joining' }, 'Joining')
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
      h('p', { id: 'peers' }, peers.map((peer) => `${peer.presence.name} ${peer.presence.x ?? 0}`).join()),
      h('p', { id: 'heard' }, heard.join()),
    )
  }

  function Names() {
    renders.names++
    const names = usePeers(useRoom<Cursor>(waypost, room), (peer) => peer.presence.name)
    return h('p', { id: 'names' }, names.join())
  }

  root = createRoot(document.body)
  root.render(h(StrictMode, null, h(Boundary, null, h(Cursors), h(Names))))
}

/** Mounts a component that joins the room with the password typed into its input field. */
export function mountWithPassword({ edge, room, name }: AppOptions): void {
  const waypost = connect(edge)

  function Protected() {
    const [password, setPassword] = useState('first')
    const joined = useRoom<Cursor>(waypost, room, { password, presence: { name } })
    const names = usePeers(joined, (peer) => peer.presence.name)
    const onChange = ({ target }: { readonly target: HTMLInputElement }) => setPassword(target.value)
    return h(
      'main',
      null,
      h('input', { onChange }),
      h('p', { id: 'state' }, [joined?.state, password, ...names].join()),
    )
  }

  root = createRoot(document.body)
  root.render(h(StrictMode, null, h(Boundary, null, h(Protected))))
}

export function unmount(): void {
  root?.unmount()
}
