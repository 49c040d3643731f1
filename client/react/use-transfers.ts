// Turns the file offers, progress reports and results of a channel into a list that a component can
// render.

import { useEffect, useState } from 'react'
import type { Contact, FileOptions, FileResult, IncomingFile, To } from '../index.ts'
import type { HookError } from './types.ts'

/** A file that you are sending, or that a peer has offered to you. */
export interface FileTransfer {
  /** Use it as the React key. */
  readonly key: string
  readonly name: string
  readonly size: number
  readonly metadata: unknown
  /** The sender. Undefined for a file that you send. */
  readonly from?: Contact
  /** The recipient of a file that you send. Undefined if it goes to the whole room. */
  readonly to?: To | readonly To[] | undefined
  /**
   * `offered` lasts until the recipient accepts. An outage only pauses a transfer, which stays
   * `active`.
   */
  readonly state: 'offered' | 'active' | 'done' | 'failed'
  /** From 0 to 1, in steps of one percent. */
  readonly progress: number
  /** The file that was received, once the state is `done`. */
  readonly file?: File
  /** The outcome for each peer, once a file for the whole room is `done`. */
  readonly results?: readonly FileResult[]
  readonly error?: HookError | undefined
  /** Accepts a file that was offered to you, or sends your file again after a failure. */
  start(): void
  /** Declines or stops the transfer, and removes it from the list. */
  remove(): void
}

/** Any channel that can send files, whether it belongs to a room or to the client. */
interface FileChannel {
  /** The channel's `sendFile` method. */
  sendFile(file: Blob, options: never): Promise<unknown>
  /** The channel's `on` method. */
  on(
    event: 'file',
    listener: (file: IncomingFile, info: { readonly from: Contact }) => void,
  ): () => void
}

type SendFileOptions = Omit<FileOptions, 'signal' | 'onProgress'> & {
  readonly to?: To | readonly To[] | undefined
}

/** Performs a transfer, and resolves to the fields that its row gets when it is done. */
type RunTransfer = (options: {
  signal: AbortSignal
  onProgress(fraction: number): void
}) => Promise<object>

/**
 * Lists a channel's file transfers in both directions, and returns a function that sends a file.
 * Failures appear in the list. Unmounting stops the transfers, so call this hook in a component
 * that stays on the page.
 *
 * @example
 * const [transfers, sendFile] = useTransfers(room?.channel('files'))
 * return transfers.map(({ key, name, start }) => (
 *   <button key={key} onClick={start}>Accept {name}</button>
 * ))
 */
export function useTransfers(
  channel: FileChannel | undefined,
): [readonly FileTransfer[], (file: File, options?: SendFileOptions) => void] {
  const [transfers, setTransfers] = useState<readonly FileTransfer[]>([])
  const [list] = useState(() => new TransferList(setTransfers))
  useEffect(
    () => channel?.on('file', (offer, { from }) => list.receive(offer, from)),
    [channel, list],
  )
  useEffect(() => () => list.clear(), [list])

  return [transfers, (file, options = {}) => list.send(channel, file, options)]
}

/** Holds one immutable row for each transfer, and renders the list whenever a row is replaced. */
class TransferList {
  readonly #rows = new Map<string, FileTransfer>()
  readonly #render: (transfers: FileTransfer[]) => void
  #sentCount = 0

  constructor(render: (transfers: FileTransfer[]) => void) {
    this.#render = render
  }

  receive(offer: IncomingFile, from: Contact): void {
    const { id, name, size, metadata } = offer
    const run: RunTransfer = async (options) => ({ file: await offer.accept(options) })
    const details = { key: `${from.id} ${id}`, name, size, metadata, from }
    const row = this.#add(details, run, () => offer.decline())

    // The user accepted this file before the page was reloaded, so we continue without asking
    // again.
    if (offer.receivedBytes > 0) {
      row.start()
    }
  }

  send(channel: FileChannel | undefined, file: File, options: SendFileOptions): void {
    const run: RunTransfer = async (controls) => {
      if (channel === undefined) {
        throw new TypeError('sendFile: the channel is not open yet')
      }

      return { results: await channel.sendFile(file, { ...options, ...controls } as never) }
    }

    const key = String(this.#sentCount++)
    const { name, size } = file
    const row = this.#add({ key, name, size, metadata: options.metadata, to: options.to }, run)
    row.start()
  }

  clear(): void {
    for (const row of this.#rows.values()) {
      row.remove()
    }
  }

  /**
   * Adds a row. It replaces an earlier offer of the same file, whose later updates are then
   * ignored.
   */
  #add(
    details: Pick<FileTransfer, 'key' | 'name' | 'size' | 'metadata' | 'from' | 'to'>,
    run: RunTransfer,
    decline?: () => void,
  ) {
    const removed = new AbortController()
    let isRunning = false

    const setRow = (next: FileTransfer) => {
      row = next
      this.#rows.set(row.key, row)
      this.#render([...this.#rows.values()])
    }

    const update = (changes: Partial<FileTransfer>) => {
      const isListed = this.#rows.get(row.key) === row
      if (isListed) {
        setRow({ ...row, ...changes })
      }
    }

    const onProgress = (fraction: number) => {
      // Render at most once for each percent.
      const progress = Math.floor(fraction * 100) / 100
      if (progress !== row.progress || row.state === 'offered') {
        update({ state: 'active', progress })
      }
    }

    const start = () => {
      if (isRunning) {
        return
      }

      isRunning = true

      // Starting accepts an incoming file. An outgoing one stays offered until its first progress.
      const isIncoming = details.from !== undefined
      update({ state: isIncoming ? 'active' : 'offered', error: undefined })
      run({ signal: removed.signal, onProgress }).then(
        (result) => update({ ...result, state: 'done', progress: 1 }),
        (error) => {
          isRunning = false
          update({ state: 'failed', error })
        },
      )
    }

    const remove = () => {
      if (row.state === 'offered') {
        decline?.()
      }

      removed.abort()
      this.#rows.delete(row.key)
      this.#render([...this.#rows.values()])
    }

    let row: FileTransfer = { ...details, state: 'offered', progress: 0, start, remove }
    setRow(row)
    return row
  }
}
