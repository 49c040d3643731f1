// Downloads an attachment while a component is mounted. The hook creates an object URL for the
// file, and revokes it afterwards.

import { useCallback, useEffect, useState } from 'react'
import type { Attachment } from '../../attachments.ts'
import { loadCode } from '../../host/index.ts'
import type { Waypost } from '../../index.ts'
import { useClient } from './provider.ts'
import { type HookError, useSelected } from './values.ts'

/** The second result of `useAttachment`. */
export interface AttachmentStatus {
  /** From 0 to 1. */
  readonly progress: number
  /** True while the file has not arrived, and the client is not connected to the edge. */
  readonly isWaitingForEdge: boolean
  /**
   * True while the device that attached the file has not uploaded it. The hook keeps looking, and
   * is quickest while the file's document is open.
   */
  readonly isWaitingForUpload: boolean
  /**
   * Why the download has failed. Waiting for the edge or for the upload is not a failure. After
   * `not-found`, the hook keeps looking for a document's file, because `detach()` can be undone.
   */
  readonly error: HookError | undefined
  /** Starts the download again. */
  retry(): void
}

type DownloadState =
  | { readonly kind: 'loading'; readonly progress: number }
  | { readonly kind: 'done'; readonly url: string }
  /** `location` is the fingerprint of the place from which we tried to download the file. */
  | { readonly kind: 'failed'; readonly error: HookError; readonly location: string }

/** A state, together with the download that it belongs to. */
interface DownloadReport {
  readonly waypost: Waypost
  readonly id: string
  readonly state: DownloadState
}

const loadAttachments = () => loadCode(() => import('../attachments/index.ts'))

const STARTING: DownloadState = { kind: 'loading', progress: 0 }

/** The fields of an attachment that say which file it is, and those that say where it is stored. */
const CONTENT_FIELDS = ['key', 'hash', 'size', 'type'] as const
const LOCATION_FIELDS = ['id', 'document', 'room'] as const

/**
 * Downloads an attachment, and returns an object URL for it. The URL is undefined until the whole
 * file has arrived, and is released when the component unmounts. To download only on demand, pass
 * undefined until then. A file that this device has shown recently also appears offline.
 *
 * @example
 * const photo = useContent(notes, (doc) => doc.getMap<Attachment>('files').get('photo'))
 * const [url, { progress, error }] = useAttachment(photo)
 */
export function useAttachment(
  attachment: Attachment | null | undefined,
  { maxBytes }: { readonly maxBytes?: number } = {},
): [string | undefined, AttachmentStatus] {
  const waypost = useClient('useAttachment')
  const [attempt, setAttempt] = useState(0)
  const retry = useCallback(() => setAttempt((count) => count + 1), [])
  const download = useDownload(waypost, attachment, { attempt, maxBytes })
  const isOffline = useSelected(waypost, {
    watch: (source, onChange) => [source.on('status', onChange)],
    select: (source) => !source.status().online,
  })

  const failure = download.kind === 'failed' ? download : undefined
  const hasTimedOut = failure?.error.code === 'timeout'
  const isStillTrying = download.kind === 'loading' || hasTimedOut
  const isWaitingForEdge = Boolean(attachment && isOffline && isStillTrying)

  // A timeout while we are offline is due to the outage, so we start again. We also do so if a file
  // that has failed is now passed with a new location.
  const hasFailedInOutage = hasTimedOut && isWaitingForEdge
  const location = fingerprint(attachment, LOCATION_FIELDS)
  const hasMovedSinceFailure = failure !== undefined && failure.location !== location
  const mustRetry = hasFailedInOutage || hasMovedSinceFailure
  useEffect(() => {
    if (mustRetry) {
      retry()
    }
  }, [mustRetry, retry])

  const isWaitingForUpload = failure?.error.code === 'not-uploaded'
  const isWaiting = isWaitingForEdge || isWaitingForUpload
  const error = isWaiting ? undefined : failure?.error
  const status = { isWaitingForEdge, isWaitingForUpload, error, retry }
  if (download.kind === 'done') {
    return [download.url, { ...status, progress: 1 }]
  }

  return [undefined, { ...status, progress: download.kind === 'loading' ? download.progress : 0 }]
}

/** Starts a new download whenever the client, the file's content or one of the options changes. */
function useDownload(
  waypost: Waypost,
  attachment: Attachment | null | undefined,
  { attempt, maxBytes }: { attempt: number; maxBytes: number | undefined },
): DownloadState {
  const content = attachment ? fingerprint(attachment, CONTENT_FIELDS) : 'no attachment'
  const downloadId = `${attempt} ${maxBytes} ${content}`
  const [report, setReport] = useState<DownloadReport>()

  // biome-ignore lint/correctness/useExhaustiveDependencies: `downloadId` stands for the attachment, which may be a new object in each render
  useEffect(() => {
    if (!attachment) {
      return
    }

    const controller = new AbortController()
    const { signal } = controller
    const show = (state: DownloadState) => {
      if (!signal.aborted) {
        setReport({ waypost, id: downloadId, state })
      }
    }

    let url: string | undefined
    const location = fingerprint(attachment, LOCATION_FIELDS)
    const onProgress = (progress: number) => show({ kind: 'loading', progress })
    const options = { signal, onProgress, cache: true, ...(maxBytes !== undefined && { maxBytes }) }
    const showFailure = (error: HookError) => show({ kind: 'failed', error, location })

    loadAttachments()
      .then((code) => code.downloadWhenAvailable(waypost, attachment, options, showFailure))
      .then((file) => {
        if (!signal.aborted) {
          url = URL.createObjectURL(file)
          show({ kind: 'done', url })
        }
      }, showFailure)

    return () => {
      controller.abort()
      setReport(undefined)

      if (url !== undefined) {
        URL.revokeObjectURL(url)
      }
    }
  }, [waypost, downloadId])

  // Until the effect has run, `report` may still belong to the previous download.
  const isCurrent = report !== undefined && report.waypost === waypost && report.id === downloadId
  return isCurrent ? report.state : STARTING
}

/**
 * Returns a string that changes when one of these fields does. The attachment may come from a
 * malicious peer, so we skip values such as a bigint, on which `JSON.stringify` would throw during
 * the render.
 */
function fingerprint(
  attachment: Attachment | null | undefined,
  fields: readonly (keyof Attachment)[],
): string {
  const isPrintable = (value: unknown) => typeof value === 'string' || typeof value === 'number'
  return JSON.stringify(fields.map((field) => attachment?.[field]).filter(isPrintable))
}
