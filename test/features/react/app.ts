// A page with React components, which tests mount in Chromium.

import {
  Activity,
  type ActivityProps,
  Component,
  createElement as h,
  type ReactNode,
  StrictMode,
  Suspense,
  use,
  useEffect,
  useState,
} from 'react'
import { createRoot, hydrateRoot, type Root } from 'react-dom/client'
import {
  useChannel,
  useContent,
  useDocument,
  useListener,
  usePeers,
  usePresence,
  useRoom,
  WaypostProvider,
} from '../../../client/features/react/index.ts'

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

/** Renders in StrictMode, which renders and mounts each component twice. */
function render(...children: ReactNode[]): void {
  root ??= createRoot(document.body)
  root.render(h(StrictMode, null, ...children))
}

const withClient = (edge: string, ...children: ReactNode[]) =>
  h(WaypostProvider, { edge }, ...children)

const button = (id: string, text: string, onClick: () => unknown) =>
  h('button', { id, type: 'button', onClick }, text)

/**
 * A new key replaces the components. Hiding and showing them runs their effects again but keeps
 * their state, as a hot reload does.
 */
export let rerender: (key: string, mode?: 'visible' | 'hidden') => void

export function mount({ edge, room, name }: AppOptions): void {
  function Cursors() {
    const joined = useRoom<Cursor>(room, { presence: { name } })
    const [presence, update] = usePresence(joined)
    const peers = usePeers(joined)
    const [heard, setHeard] = useState<readonly string[]>([])
    const chat = useChannel<string, string, Cursor>(joined, 'chat')
    useListener(chat, 'message', (text, { from }) => {
      setHeard([...heard, `${from.presence.name}: ${text}`])
      return `${name} heard ${text}`
    })

    const ask = async () => {
      const [to] = peers
      if (to !== undefined) {
        setHeard([...heard, String(await chat.request('hello', { to }))])
      }
    }

    if (joined.state !== 'online') {
      return h('p', { id: 'joining' }, `${joined.state} ${joined.error?.code}`)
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
    const names = usePeers(useRoom<Cursor>(room), ({ presence }) => ({
      name: presence.name,
    }))

    return h('p', { id: 'names' }, names.map(({ name }) => name).join())
  }

  // `Names` opens the room, so `Cursors` has to bring its presence to a room that is open.
  rerender = (key, mode = 'visible') =>
    render(
      withClient(edge, h(Activity, { key, mode } as object as ActivityProps, h(Names), h(Cursors))),
    )

  rerender('first')
}

/** Mounts a component that joins the room with the password typed into its input field. */
export function mountWithPassword({ edge, room, name }: AppOptions): void {
  function Protected() {
    const [password, setPassword] = useState('first')
    const joined = useRoom<Cursor>(room, { password, presence: { name } })
    const names = usePeers(joined, (peer) => peer.presence.name)
    const onChange = ({ target }: { readonly target: HTMLInputElement }) =>
      setPassword(target.value)

    return h(
      'main',
      null,
      h('input', { onChange }),
      h('p', { id: 'state' }, [joined.state, password, ...names].join()),
    )
  }

  render(withClient(edge, h(Protected)))
}

export function unmount(): void {
  root?.unmount()
}

/** Mounts a component whose room has the name `null` until its button is clicked. */
export function mountWithoutName({ edge, room }: AppOptions): void {
  function Later() {
    const [name, setName] = useState<string | null>(null)
    return button('later', `${useRoom(name)?.state}`, () => setName(room))
  }

  render(withClient(edge, h(Later)))
}

/** Mounts two components that want the same room with different passwords. A click removes one. */
export function mountRivals({ edge, room }: AppOptions): void {
  function Rival({ password }: { password: string }) {
    const { state, error } = useRoom(room, { password })
    return h('p', { id: password }, `${state} ${error?.message.includes('another password')}`)
  }

  function Rivals() {
    const [hasRival, setRival] = useState(true)
    return [
      h(Rival, { key: 1, password: 'first' }),
      hasRival && h(Rival, { key: 2, password: 'second' }),
      h(
        'div',
        { key: 3 },
        button('remove', 'Remove', () => setRival(false)),
      ),
    ]
  }

  render(withClient(edge, h(Rivals)))
}

/** Hydrates a server's HTML, of which one part has to wait until the room has been joined. */
export function hydrateLate({ edge, room }: AppOptions): void {
  const joining = Promise.withResolvers<void>()

  function Early() {
    const { ready } = useRoom(room)
    useEffect(() => void ready.then(() => joining.resolve()), [ready])
    return null
  }

  function Late() {
    use(joining.promise)
    return h('p', { id: 'late' }, useRoom(room).state)
  }

  const container = document.body.appendChild(document.createElement('div'))
  container.innerHTML = '<!--$--><p id="late">loading</p><!--/$-->'

  const page = withClient(edge, h(Early), h(Suspense, null, h(Late)))
  hydrateRoot(container, page, { onRecoverableError: (error) => caught.add(error as object) })
}

/** Every error that React has caught. Each attempt to open a document has its own. */
export const caught = new Set<object>()

/** Shows the code of an error. A click mounts the children again. */
class Boundary extends Component<{ children?: ReactNode }, { code?: string | undefined }> {
  override state: { code?: string | undefined } = {}

  static getDerivedStateFromError(error: { code: string }) {
    caught.add(error)
    return { code: error.code }
  }

  override render() {
    const { code } = this.state
    return code
      ? button('page', code, () => this.setState({ code: undefined }))
      : this.props.children
  }
}

/** Every room that `Page` has been given, including in renders that have suspended. */
export const pageRooms = new Set<object>()

export interface PageOptions extends AppOptions {
  readonly password?: string
  /** Puts the boundaries above the provider, which then suspends and fails with its children. */
  readonly isProviderInside?: boolean
  /** Replaces the page with an empty one. */
  readonly isGone?: boolean
}

/** Mounts a component that opens a room and its document, and so suspends. */
export function mountPage(options: PageOptions): void {
  const { edge, isProviderInside, isGone } = options
  const withBoundaries = (child: ReactNode) =>
    h(Boundary, null, h(Suspense, { fallback: h('p', { id: 'page' }, 'fallback') }, child))

  const page = isGone ? null : h(Page, options)
  render(
    isProviderInside
      ? withBoundaries(withClient(edge, page))
      : withClient(edge, withBoundaries(page)),
  )
}

function Page({ room, password }: PageOptions) {
  const joined = useRoom(room, { password })
  pageRooms.add(joined)

  const text = useContent(useDocument(joined), (doc) => doc.getText().toString())
  return h('p', { id: 'page' }, `[${text}]`)
}
