// Turns the file offers, progress reports and results of a channel into a list that a component can
// render. Each transfer has one row, an immutable `FileTransfer` that is replaced when it changes.

import { useEffect, useState } from 'react'
import type { Contact, FileOptions, FileResult, IncomingFile, To } from '../../index.ts'
import type { HookError } from './values.ts'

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
export interface FileChannel {
  /** The two kinds of channel take different options, and `never` lets both of them fit. */
  sendFile(file: Blob, options: never): Promise<unknown>
  /** Reports each file that a peer offers. */
  on(
    event: 'file',
    listener: (file: IncomingFile, info: { readonly from: Contact }) => void,
  ): () => void
}

export type SendFileOptions = Omit<FileOptions, 'signal' | 'onProgress'> & {
  readonly to?: To | readonly To[] | undefined
}

/**
 * Lists a channel's file transfers in both directions, and returns a function that sends a file.
 * Failures appear in the list. Unmounting stops the transfers, so call this hook in a component
 * that stays on the page.
 *
 * @example
 * const [transfers, sendFile] = useTransfers(room.channel('files'))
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

/** Performs a transfer, and resolves to the fields that its row gets when it is done. */
type RunTransfer = (controls: {
  signal: AbortSignal
  onProgress(fraction: number): void
}) => Promise<Pick<FileTransfer, 'file' | 'results'>>

/** Renders the rows of all transfers whenever one of them changes. */
export class TransferList {
  readonly #trackers = new Map<string, TransferTracker>()
  readonly #render: (rows: FileTransfer[]) => void
  #sentCount = 0

  constructor(render: (rows: FileTransfer[]) => void) {
    this.#render = render
  }

  receive(offer: IncomingFile, from: Contact): void {
    const { id, name, size, metadata } = offer
    const run: RunTransfer = async (controls) => ({ file: await offer.accept(controls) })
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

      const results = await channel.sendFile(file, { ...options, ...controls } as never)
      return { results: results as readonly FileResult[] }
    }

    const key = String(this.#sentCount++)
    const { name, size } = file
    const row = this.#add({ key, name, size, metadata: options.metadata, to: options.to }, run)
    row.start()
  }

  clear(): void {
    for (const { row } of this.#trackers.values()) {
      row.remove()
    }
  }

  /** Adds a row. It replaces an earlier offer of the same file, which we decline or stop. */
  #add(details: TransferDetails, run: RunTransfer, decline?: () => void): FileTransfer {
    const isListed = (): boolean => this.#trackers.get(details.key) === tracker
    const tracker: TransferTracker = new TransferTracker(details, {
      run,
      decline,
      onChange: () => {
        if (isListed()) {
          this.#renderRows()
        }
      },
      onRemove: () => {
        if (isListed()) {
          this.#trackers.delete(details.key)
          this.#renderRows()
        }
      },
    })

    const replaced = this.#trackers.get(details.key)
    this.#trackers.set(details.key, tracker)
    replaced?.row.remove()

    this.#renderRows()
    return tracker.row
  }

  #renderRows(): void {
    this.#render([...this.#trackers.values()].map(({ row }) => row))
  }
}

type TransferDetails = Pick<FileTransfer, 'key' | 'name' | 'size' | 'metadata' | 'from' | 'to'>

interface TransferActions {
  readonly run: RunTransfer
  /** Undefined for a file that we send. */
  readonly decline: (() => void) | undefined
  onChange(): void
  onRemove(): void
}

/** Runs one transfer, and replaces its immutable row whenever it makes progress. */
class TransferTracker {
  row: FileTransfer
  readonly #actions: TransferActions
  readonly #removal = new AbortController()
  /** True until the transfer starts, and again after it has failed. */
  #mayStart = true

  constructor(details: TransferDetails, actions: TransferActions) {
    this.#actions = actions
    this.row = {
      ...details,
      state: 'offered',
      progress: 0,
      start: () => this.#start(),
      remove: () => this.#remove(),
    }
  }

  #start(): void {
    if (!this.#mayStart) {
      return
    }

    this.#mayStart = false

    // Starting accepts an incoming file. An outgoing one stays offered until its first progress.
    const isIncoming = this.row.from !== undefined
    this.#update({ state: isIncoming ? 'active' : 'offered', error: undefined })

    const onProgress = (fraction: number) => this.#showProgress(fraction)
    this.#actions.run({ signal: this.#removal.signal, onProgress }).then(
      (result) => this.#update({ ...result, state: 'done', progress: 1 }),
      (error) => {
        this.#mayStart = true
        this.#update({ state: 'failed', error })
      },
    )
  }

  /** Renders at most once for each percent. */
  #showProgress(fraction: number): void {
    const progress = Math.floor(fraction * 100) / 100
    if (progress !== this.row.progress || this.row.state === 'offered') {
      this.#update({ state: 'active', progress })
    }
  }

  #remove(): void {
    if (this.row.state === 'offered') {
      this.#actions.decline?.()
    }

    this.#removal.abort()
    this.#actions.onRemove()
  }

  #update(changes: Partial<FileTransfer>): void {
    this.row = { ...this.row, ...changes }
    this.#actions.onChange()
  }
}
