// What the mail pages of all libraries share: the actions with which the benchmark sends messages,
// and waits for them.

const TEXT = 'See you tomorrow at ten.'

interface Mailbox {
  /** What others pass to `send` to reach this page. */
  readonly address: string
  /** Resolves once the server has stored the message. */
  send(text: string, to: string): Promise<unknown>
}

/** Resolves once others can write to this page. */
type OpenMailbox = (query: URLSearchParams, onMessage: (text: unknown) => void) => Promise<Mailbox>

declare global {
  /** All times count from the start of the navigation. */
  var messenger: {
    opened(): Promise<{ readonly address: string; readonly atMs: number }>
    send(to: string, count: number): Promise<void>
    /** Resolves to the time at which this many messages had arrived. */
    received(count: number): Promise<number>
  }
}

export function run(open: OpenMailbox): void {
  const arrivalsMs: number[] = []
  let nextArrival = Promise.withResolvers<void>()

  const opening = open(new URLSearchParams(location.search), (text) => {
    if (text === TEXT) {
      arrivalsMs.push(performance.now())
      nextArrival.resolve()
      nextArrival = Promise.withResolvers()
    }
  })
  const opened = opening.then(({ address }) => ({ address, atMs: performance.now() }))

  globalThis.messenger = {
    opened: () => opened,
    async send(to, count) {
      const mailbox = await opening
      await Promise.all(Array.from({ length: count }, () => mailbox.send(TEXT, to)))
    },
    async received(count) {
      while (arrivalsMs.length < count) {
        await nextArrival.promise
      }

      return arrivalsMs[count - 1]!
    },
  }
}
