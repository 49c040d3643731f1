// Streams 100 MB up and down, and measures how much of it the client holds in memory.

import { randomBytes } from 'node:crypto'
import { openAsBlob } from 'node:fs'
import { appendFile, mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { expect, it, onTestFinished } from 'vitest'
import { attachments } from '../../../client/attachments.ts'
import { openClient } from '../../support/clients/clients.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { digestOf } from './helpers.ts'

const MB = 1_000_000

setFlagsFromString('--expose-gc')
const collectGarbage: () => void = runInNewContext('gc')

function liveBytes(): number {
  // V8 frees buffers in the background, and only the next collection waits for that to finish.
  collectGarbage()
  collectGarbage()
  const { heapUsed, external } = process.memoryUsage()

  return heapUsed + external
}

it('streams 100 MB in both directions without holding it in memory', async () => {
  const folder = await mkdtemp(join(tmpdir(), 'waypost-attachment-'))
  onTestFinished(() => rm(folder, { recursive: true }))
  const path = join(folder, 'video.mp4')

  for (let written = 0; written < 100; written++) {
    await appendFile(path, randomBytes(MB))
  }

  await using edge = await startCloudEdge({
    vars: { ALLOWANCE_SCALE: '3' },
  })
  const ada = await openClient(edge.url)
  await attachments.upload(ada, new Blob(['loads the code']))
  await edge.resetMeters()

  const baseline = liveBytes()
  let peak = 0
  let chunks = 0
  const onProgress = () => {
    if (++chunks % 20 === 0) {
      peak = Math.max(peak, liveBytes() - baseline)
    }
  }

  const video = await attachments.upload(ada, await openAsBlob(path), { onProgress })
  const digest = await digestOf(await attachments.stream(ada, video, { onProgress }))

  const { workerRequests, objectRequests, rowsWritten } = await edge.meters()
  console.log({ peakMb: peak / MB, workerRequests, objectRequests, rowsWritten })
  expect(digest).toBe(await digestOf((await openAsBlob(path)).stream()))
  expect(peak).toBeLessThan(20 * MB)
}, 240_000)
