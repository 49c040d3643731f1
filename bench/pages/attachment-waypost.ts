// Uploads a file and downloads it again, either as an attachment or with one plain request each.

import { attachments } from '../../client/attachments.ts'
import { createClient } from '../../client/index.ts'

/** The most that `getRandomValues` fills at once. */
const BLOCK_BYTES = 65_536

export interface TransferTimes {
  readonly upMs: number
  readonly downMs: number
}

declare global {
  var timeTransfers: (bytes: number) => Promise<TransferTimes>
}

/** Uploads the file, and resolves to a function that downloads it. */
type Store = (file: File) => Promise<() => Promise<Blob>>

function openWaypostStore(): Store {
  const waypost = createClient({ edge: '/edge' })

  return async (file) => {
    const attachment = await attachments.upload(waypost, file)
    return () => attachments.download(waypost, attachment)
  }
}

const bareStore: Store = async (file) => {
  const path = `/${crypto.randomUUID()}`
  await fetch(path, { method: 'PUT', body: file })
  return async () => (await fetch(path)).blob()
}

const store = new URLSearchParams(location.search).has('bare') ? bareStore : openWaypostStore()

function randomFile(size: number): File {
  const bytes = new Uint8Array(size)
  for (let start = 0; start < size; start += BLOCK_BYTES) {
    crypto.getRandomValues(bytes.subarray(start, start + BLOCK_BYTES))
  }

  return new File([bytes], 'video.mp4')
}

async function digestOf(file: Blob): Promise<string> {
  return new Uint8Array(await crypto.subtle.digest('SHA-256', await file.arrayBuffer())).join()
}

globalThis.timeTransfers = async (bytes) => {
  const file = randomFile(bytes)
  const expectedDigest = await digestOf(file)

  const startedAtMs = performance.now()
  const download = await store(file)
  const uploadedAtMs = performance.now()
  const copy = await download()
  const downloadedAtMs = performance.now()

  if ((await digestOf(copy)) !== expectedDigest) {
    throw new Error('the downloaded file differs from the uploaded one')
  }

  return { upMs: uploadedAtMs - startedAtMs, downMs: downloadedAtMs - uploadedAtMs }
}
