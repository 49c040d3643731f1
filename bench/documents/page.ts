// A page that shows a shared text. Its query string specifies the library, the server's port and the document.

import * as Y from 'yjs'

const { library = '', port, name = '' } = Object.fromEntries(new URLSearchParams(location.search))
const url = `ws://127.0.0.1:${port}`
/** The first byte of a frame that the bare object sends to all others. */
const BROADCAST = 0x21

interface Opened {
  readonly doc: Y.Doc
  readonly saved?: string
  close(): unknown
}

/**
 * The other libraries store nothing on the device, so for them this document lasts as long as the page is
 * open.
 */
const ydoc = new Y.Doc()
let waypost: Promise<import('../../client/index.ts').Waypost> | undefined

const LIBRARIES: Record<string, () => Promise<Opened>> = {
  async waypost() {
    const edge = `http://127.0.0.1:${port}`
    waypost ??= import('../../client/index.ts').then(({ connect }) => connect(edge, { identity: 'me' }))
    const { openDocument } = await import('../../client/documents/index.ts')
    return openDocument(await waypost, name, { password: 'correct horse' })
  },
  async 'y-websocket'() {
    const { WebsocketProvider } = await import('y-websocket')
    const provider = new WebsocketProvider(url, name, ydoc)
    return { doc: ydoc, close: () => provider.destroy() }
  },
  async hocuspocus() {
    const { HocuspocusProvider } = await import('@hocuspocus/provider')
    const provider = new HocuspocusProvider({ url, name, document: ydoc })
    return { doc: ydoc, close: () => provider.destroy() }
  },
  async bare() {
    const socket = new WebSocket(`${url}/${name}?slot=${ydoc.clientID % 1_000}`)
    socket.binaryType = 'arraybuffer'
    socket.onmessage = ({ data }) => Y.applyUpdate(ydoc, new Uint8Array(data, 1), socket)
    ydoc.on(
      'update',
      (update, from) => from === socket || socket.send(Uint8Array.from([BROADCAST, ...update])),
    )
    await new Promise((resolve) => socket.addEventListener('open', resolve))
    return { doc: ydoc, close: () => socket.close() }
  },
}

/** Returns an absolute timestamp that can be compared between pages. */
const now = () => performance.timeOrigin + performance.now()
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

/** When the page first showed a text of each length. */
const shownAtMs = new Map<number, number>()
const screen = document.body.appendChild(document.createElement('p'))
let opened: Opened
let onShown = () => {}

async function open(): Promise<void> {
  opened = await (LIBRARIES[library] as () => Promise<Opened>)()
  const text = opened.doc.getText()
  const show = () => {
    if (!shownAtMs.has(text.length)) shownAtMs.set(text.length, now())
    // Like an editor, the page draws only one screenful of text.
    screen.textContent = text.toString().slice(0, 200)
    onShown()
  }
  text.observe(show)
  show()
}

const actions = {
  open,
  close: async () => void (await opened.close()),
  paste: (base64: string) =>
    Y.applyUpdate(
      opened.doc,
      Uint8Array.from(atob(base64), (byte) => byte.charCodeAt(0)),
    ),

  /** Appends characters, with random pauses that average `pauseMs`. Returns the text's length and the time for each keystroke. */
  async type(keystrokes: number, pauseMs: number): Promise<(readonly [number, number])[]> {
    const text = opened.doc.getText()
    const typed: (readonly [number, number])[] = []
    while (typed.length < keystrokes) {
      if (pauseMs > 0) await sleep(pauseMs * (0.5 + Math.random()))
      typed.push([text.length + 1, now()])
      text.insert(text.length, 'a')
    }
    return typed
  },

  /** Resolves to the time at which the text first had at least this length. */
  async shownAt(length: number): Promise<number> {
    while (opened.doc.getText().length < length)
      await new Promise<void>((resolve) => {
        onShown = resolve
      })
    return Math.min(...[...shownAtMs].flatMap(([each, atMs]) => (each >= length ? [atMs] : [])))
  },

  /** Resolves when the edge has stored all edits. The other servers store nothing. */
  async saved(): Promise<void> {
    while ((opened.saved ?? 'edge') !== 'edge') await sleep(100)
  },

  loadedAt: () => performance.timeOrigin,
}

export type Actions = typeof actions

Object.assign(globalThis, { actions: open().then(() => actions) })
