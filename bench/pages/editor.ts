// What the document pages of all libraries share: a shared text on the screen, and the actions with
// which the benchmark edits and times it.

import * as Y from 'yjs'

interface SharedDocument {
  readonly doc: Y.Doc
  /** Only Waypost has this. The other servers store nothing. */
  readonly saved?: string
}

declare global {
  var editor: Promise<ReturnType<typeof actionsFor>>
}

/** Returns an absolute timestamp that can be compared between pages. */
const now = () => performance.timeOrigin + performance.now()
const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms))

function actionsFor(shared: SharedDocument) {
  const text = shared.doc.getText()
  const screen = document.body.appendChild(document.createElement('p'))

  /** When the page first showed a text of each length. */
  const shownAtMs = new Map<number, number>()
  let onShown = () => {}
  const show = () => {
    if (!shownAtMs.has(text.length)) {
      shownAtMs.set(text.length, now())
    }

    // Like an editor, the page draws only one screenful of text.
    screen.textContent = text.toString().slice(0, 200)
    onShown()
  }

  text.observe(show)
  show()

  return {
    paste: (update: readonly number[]) => Y.applyUpdate(shared.doc, Uint8Array.from(update)),

    /**
     * Appends characters, with random pauses that average `pauseMs`. Returns the text's length and
     * the time for each keystroke.
     */
    async type(keystrokes: number, pauseMs: number): Promise<(readonly [number, number])[]> {
      const typed: (readonly [number, number])[] = []
      while (typed.length < keystrokes) {
        await sleep(pauseMs * (0.5 + Math.random()))
        typed.push([text.length + 1, now()])
        text.insert(text.length, 'a')
      }

      return typed
    },

    /** Resolves to the time at which the text first had at least this length. */
    async shownAt(length: number): Promise<number> {
      while (text.length < length) {
        await new Promise<void>((resolve) => {
          onShown = resolve
        })
      }

      return Math.min(...[...shownAtMs].flatMap(([each, atMs]) => (each >= length ? [atMs] : [])))
    },

    /** Resolves when the edge has stored all edits. */
    async saved(): Promise<void> {
      while ((shared.saved ?? 'edge') !== 'edge') {
        await sleep(100)
      }
    },

    loadedAt: () => performance.timeOrigin,
  }
}

/** Opens the document that the query string names. */
export function run(open: (server: string, name: string) => Promise<SharedDocument>): void {
  const query = Object.fromEntries(new URLSearchParams(location.search))
  const { server = location.origin, name = '' } = query
  globalThis.editor = open(server, name).then(actionsFor)
}
