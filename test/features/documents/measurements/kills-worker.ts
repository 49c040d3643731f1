// The client of one tab. It edits a document. Whenever `saved` says that the edits are stored, it
// logs a claim that lists those edits.

export interface Claim {
  readonly saved: 'device' | 'edge'
  readonly edits: readonly string[]
}

export interface Typing {
  readonly pausesMs: readonly number[]
  /** Whether to hide the tab afterwards, which makes it send its edits immediately. */
  readonly hides: boolean
}

/** A stand-in for the page, since a worker has no page that could be hidden. */
const page = Object.assign(new EventTarget(), { hidden: false })

/**
 * Opens the document and posts the edits that were stored on the device, before the edge or another
 * tab can add more.
 */
async function open(edge: string, name: string, password: string): Promise<void> {
  Object.assign(globalThis, { document: page })
  const { createClient } = await import('../../../../client/index.ts')
  const { openDocument } = await import('../../../../client/features/documents/index.ts')
  const waypost = createClient({ edge, identity: 'me' })
  const notes = await openDocument(waypost.room(name, { password })).ready
  const list = notes.doc.getArray<string>()
  postMessage(list.toArray())

  const claim = () => {
    if (notes.saved !== 'memory') {
      console.info(JSON.stringify({ saved: notes.saved, edits: list }))
    }
  }

  notes.on('status', claim)
  self.onmessage = async ({ data: { pausesMs, hides } }: MessageEvent<Typing>) => {
    for (const pauseMs of pausesMs) {
      await new Promise((resolve) => setTimeout(resolve, pauseMs))
      list.push([crypto.randomUUID().slice(0, 13)])
      claim()
    }

    for (const hidden of hides ? [true, false] : []) {
      Object.assign(page, { hidden }).dispatchEvent(new Event('visibilitychange'))
    }
  }
}

self.onmessage = ({ data }: MessageEvent<Parameters<typeof open>>) =>
  open(...data).catch((error) => postMessage(String(error)))
