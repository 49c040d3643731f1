// Downloads an *attachment*, a file that is stored on the edge, while a component is mounted. The
// hook creates an object URL for the file, and revokes it afterwards.

import { useCallback, useEffect, useState } from 'react'
import { type Attachment, attachments } from '../attachments.ts'
import type { Waypost } from '../index.ts'
import type { HookError, Pending } from './types.ts'
import { useResolved, useSelected } from './values.ts'

/** The second result of `useAttachment`. */
export interface AttachmentStatus {
  /** From 0 to 1. */
  readonly progress: number
  /** True while the file has not arrived, and the client is not connected to the edge. */
  readonly isWaitingForEdge: boolean
  /** Why the download has failed. An outage is not a failure, and only pauses the download. */
  readonly error: HookError | undefined
  /** Starts the download again. */
  retry(): void
}

/**
 * The state of one download. It is shown only while its client and its key are the current ones.
 */
interface Download {
  readonly waypost: Waypost
  readonly key: string
  readonly address: string
  readonly url?: string
  readonly progress?: number
  readonly error?: HookError
}

/**
 * Downloads an attachment, and returns an object URL for it. The URL is undefined until the whole
 * file has arrived, and is released when the component unmounts. To download only on demand, pass
 * undefined until then. A file that this device has shown recently also appears offline.
 *
 * @example
 * const photo = useContent(notes, (doc) => doc.getMap<Attachment>('files').get('photo'))
 * const [url, { progress, error }] = useAttachment(waypost, photo)
 */
export function useAttachment(
  client: Pending<Waypost>,
  attachment: Attachment | null | undefined,
  { maxBytes }: { readonly maxBytes?: number } = {},
): [string | undefined, AttachmentStatus] {
  const [waypost, clientError] = useResolved(client)
  const [download, setDownload] = useState<Download>()
  const isOffline = useSelected(
    waypost,
    (source, onChange) => [source.on('status', onChange)],
    (source) => !source.status().online,
  )

  const [attempt, setAttempt] = useState(0)
  const retry = useCallback(() => setAttempt((count) => count + 1), [])

  // A new key starts a new download. It changes with the attachment's content, and with `retry`.
  const content = toDependencyKey(attachment, ['key', 'hash', 'size', 'type'])
  const address = toDependencyKey(attachment, ['id', 'document', 'room'])
  const key = attachment ? `${attempt} ${maxBytes} ${content}` : undefined

  // biome-ignore lint/correctness/useExhaustiveDependencies: `key` stands for the attachment, which may be a new object in each render
  useEffect(() => {
    if (waypost === undefined || key === undefined || !attachment) {
      return
    }

    const unmounted = new AbortController()
    const { signal } = unmounted
    const show = (fields: Partial<Download>) => {
      if (!signal.aborted) {
        setDownload({ waypost, key, address, ...fields })
      }
    }

    let url: string | undefined
    const onProgress = (progress: number) => show({ progress })
    const options = { signal, onProgress, cache: true, ...(maxBytes !== undefined && { maxBytes }) }
    attachments.download(waypost, attachment, options).then(
      (file) => {
        if (!signal.aborted) {
          url = URL.createObjectURL(file)
          show({ url, progress: 1 })
        }
      },
      (error) => show({ error }),
    )

    return () => {
      unmounted.abort()
      setDownload(undefined)

      if (url !== undefined) {
        URL.revokeObjectURL(url)
      }
    }
  }, [waypost, key])

  const isCurrent = download?.waypost === waypost && download?.key === key
  const current = isCurrent ? download : undefined
  const { url, progress = 0, error = clientError } = current ?? {}

  const hasTimedOut = error?.code === 'timeout'
  const mayStillSucceed = !error || hasTimedOut
  const isUnfinished = key !== undefined && !url && mayStillSucceed
  const isWaitingForEdge = isUnfinished && isOffline === true

  // A download that has timed out during an outage starts again, because an outage is no failure.
  useEffect(() => {
    if (isWaitingForEdge && hasTimedOut) {
      retry()
    }
  }, [isWaitingForEdge, hasTimedOut, retry])

  // A mail history replaces a reference when it has copied the file to a new address. The content
  // is the same, so we download it again only if the old address has failed.
  const hasFailedElsewhere = current?.error !== undefined && current.address !== address
  useEffect(() => {
    if (hasFailedElsewhere) {
      retry()
    }
  }, [hasFailedElsewhere, retry])

  return [url, { progress, isWaitingForEdge, error: isWaitingForEdge ? undefined : error, retry }]
}

/**
 * Returns a string that changes when one of these fields does. The attachment may come from a
 * malicious peer, so we skip values such as a bigint, on which `JSON.stringify` would throw during
 * the render.
 */
function toDependencyKey(
  attachment: Attachment | null | undefined,
  fields: readonly (keyof Attachment)[],
): string {
  const isPrintable = (value: unknown) => typeof value === 'string' || typeof value === 'number'
  return JSON.stringify(fields.map((field) => attachment?.[field]).filter(isPrintable))
}
