// Attachments that expire, with real clients and the production-like edge.
// test/contract/documents/attachments.client.test.ts covers those that belong to a document.

import { randomBytes } from 'node:crypto'
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { attachments } from '../../../client/attachments.ts'
import { orAborted, sleep } from '../../../protocol/core/base/promises.ts'
import { DEFAULT_TIMEOUT_MS } from '../../../protocol/core/base/timeouts.ts'
import { DAY_MS, HOUR_MS } from '../../../protocol/core/base/units.ts'
import { uploadCost } from '../../../protocol/features/attachments/cost.ts'
import { CHUNK_BYTES } from '../../../protocol/features/attachments/limits.ts'
import { WINDOW_CHUNKS_MAX } from '../../../protocol/features/attachments/window.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { deviceDirectory } from '../../support/clients/users.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { chargedBytesAt, digestOf, storedBytesAt } from './helpers.ts'

const photo = new File([randomBytes(2.5 * CHUNK_BYTES)], 'photo.jpg', { type: 'image/jpeg' })
const video = new Blob([randomBytes(9.5 * CHUNK_BYTES)])

afterEach(() => vi.restoreAllMocks())

describe('an attachment', () => {
  let edge: TestEdge
  beforeAll(async () => {
    edge = await startCloudEdge({ cloud: { latencyMs: 0 } })
  })
  afterAll(() => edge.close())

  it.each([0, 1, CHUNK_BYTES, CHUNK_BYTES + 1])(
    'of %i bytes arrives after its sender has left',
    async (size) => {
      const [ada, bob] = [await openClient(edge.url), await openClient(edge.url)]
      const file = new File([randomBytes(size)], 'photo.jpg', { type: 'image/jpeg' })
      const message = JSON.stringify(await attachments.upload(ada, file))
      await ada.close()
      await edge.evict()

      const copy = await attachments.download(bob, JSON.parse(message))

      expect(message.length).toBeLessThan(200)
      expect([copy.name, copy.type]).toEqual(['photo.jpg', 'image/jpeg'])
      expect(await digestOf(copy.stream())).toBe(await digestOf(file.stream()))
    },
  )

  it('comes from the cache after a restart without the edge, until the user signs out', async () => {
    const identity = { name: 'ada', directory: deviceDirectory(1) }
    const before = await openClient(edge.url, { identity })
    const attachment = await attachments.upload(before, photo)
    await attachments.download(before, attachment, { cache: true })
    await attachments.delete(before, attachment)
    await before.close()

    const after = await openClient(edge.url, { identity })
    edge.setOnline(after, false)
    const copy = await attachments.download(after, attachment, { cache: true })
    expect(await digestOf(copy.stream())).toBe(await digestOf(photo.stream()))

    edge.setOnline(after, true)
    await after.signOut()
    const next = await openClient(edge.url, { identity })
    expect(await codeOf(attachments.download(next, attachment, { cache: true }))).toBe('not-found')
  })

  it('resumes in both directions after an outage, without repeating a finished chunk', async () => {
    const ada = await openClient(edge.url)
    const realFetch = fetch
    const chunks: string[] = []
    vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
      try {
        const response = await realFetch(url, init)
        await response.clone().bytes()
        if (`${url}`.includes('/attachments/')) {
          chunks.push(`${init?.method} ${`${url}`.split('?')[0]?.at(-1)}`)
        }

        return response
      } catch (error) {
        edge.setOnline(ada, true)
        throw error
      }
    })

    const progress: number[] = []
    const onProgress = (fraction: number) => {
      progress.push(fraction)
      edge.setOnline(ada, false)
    }

    const attachment = await attachments.upload(ada, photo, { onProgress })
    const copy = await attachments.download(ada, attachment, { onProgress })

    expect(chunks.sort()).toEqual(['GET 0', 'GET 1', 'GET 2', 'PUT 0', 'PUT 1', 'PUT 2'])
    expect(progress).toEqual([0.2, 0.6, 1, 0.4, 0.8, 1])
    expect(await digestOf(copy.stream())).toBe(await digestOf(photo.stream()))
  })

  it('is stored and charged once if the answers to its uploads get lost', async () => {
    const ada = await openClient(edge.url)
    const before = await chargedBytesAt(edge)
    const realFetch = fetch
    const answered = new Set<string>()
    vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
      const response = await realFetch(url, init)
      if (init?.method === 'PUT' && !answered.has(`${url}`)) {
        answered.add(`${url}`)
        throw new TypeError('the connection was reset')
      }

      return response
    })

    const attachment = await attachments.upload(ada, photo)

    expect((await attachments.download(ada, attachment)).size).toBe(photo.size)
    expect((await chargedBytesAt(edge)) - before).toBeLessThan(1.1 * photo.size)
  })

  it('is charged once for each chunk if copies of its chunks arrive together', async () => {
    const ada = await openClient(edge.url)
    const before = await chargedBytesAt(edge)
    const realFetch = fetch
    vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
      const repeat = init?.method === 'PUT' ? realFetch(url, init) : undefined
      const [response] = await Promise.all([realFetch(url, init), repeat])
      return response
    })

    const attachment = await attachments.upload(ada, video)

    expect((await chargedBytesAt(edge)) - before).toBe(uploadCost(video.size).bytes)
    const copy = await attachments.download(ada, attachment)
    expect(await digestOf(copy.stream())).toBe(await digestOf(video.stream()))
    await attachments.delete(ada, attachment)
  })

  it('reads only a few chunks ahead of a stream, and cancels them with it', async () => {
    const ada = await openClient(edge.url)
    const attachment = await attachments.upload(ada, video)
    await attachments.download(ada, attachment)

    // The edge answers only for the first chunk.
    const realFetch = fetch
    const unanswered: AbortSignal[] = []
    vi.spyOn(globalThis, 'fetch').mockImplementation((url, init) => {
      if (!`${url}`.includes(attachment.id) || `${url}`.includes(`${attachment.id}/0`)) {
        return realFetch(url, init)
      }

      unanswered.push(init!.signal!)
      return orAborted(new Promise<Response>(() => {}), init!.signal!)
    })

    const reader = (await attachments.stream(ada, attachment)).getReader()
    await reader.read()
    await expect.poll(() => unanswered.length).toBeGreaterThan(1)
    await reader.cancel()

    expect(unanswered.length).toBeLessThanOrEqual(WINDOW_CHUNKS_MAX)
    expect(unanswered.filter(({ aborted }) => !aborted)).toEqual([])

    vi.restoreAllMocks()
    await attachments.delete(ada, attachment)
  })

  it('stops downloading while nobody reads its stream', async () => {
    const ada = await openClient(edge.url)
    const attachment = await attachments.upload(ada, video)
    await attachments.download(ada, attachment)
    const fetchSpy = vi.spyOn(globalThis, 'fetch')

    const stream = await attachments.stream(ada, attachment)
    await sleep(500)

    const requests = fetchSpy.mock.calls.filter(([url]) => `${url}`.includes(attachment.id))
    expect(requests.length).toBeLessThanOrEqual(1 + WINDOW_CHUNKS_MAX)
    expect(await digestOf(stream)).toBe(await digestOf(video.stream()))
    await attachments.delete(ada, attachment)
  })

  it('reports a damaged chunk, and passes none of its bytes on', async () => {
    const ada = await openClient(edge.url)
    const attachment = await attachments.upload(ada, photo)
    const realFetch = fetch
    vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
      const response = await realFetch(url, init)
      const isDamaged = `${url}`.includes(`${attachment.id}/1`)
      return isDamaged ? new Response((await response.bytes()).fill(0, 100, 132)) : response
    })

    const reader = (await attachments.stream(ada, attachment)).getReader()

    expect((await reader.read()).value?.length).toBe(CHUNK_BYTES)
    await expect(reader.read()).rejects.toMatchObject({
      code: 'damaged',
      message: 'chunk 2 of 3 of the attachment is damaged',
    })
  })

  it('does not count as uploaded if the answer is larger than any chunk', async () => {
    const ada = await openClient(edge.url)
    const realFetch = fetch
    vi.spyOn(globalThis, 'fetch').mockImplementation(async (url, init) => {
      const isUpload = `${url}`.includes('/attachments/')
      return isUpload ? new Response(new Uint8Array(2 * CHUNK_BYTES)) : realFetch(url, init)
    })

    expect(await codeOf(attachments.upload(ada, new Blob(['a note'])))).toBe('damaged')
  })

  it('is harmless even if its reference is hostile', async () => {
    const ada = await openClient(edge.url)
    const page = await attachments.upload(ada, new Blob(['<script>'], { type: 'text/html' }))
    const downloadOf = (change: object) => codeOf(attachments.download(ada, { ...page, ...change }))

    expect((await attachments.download(ada, page)).type).toBe('application/octet-stream')
    expect(await downloadOf({ size: 200_000_000 })).toBe('too-large')
    expect(await downloadOf({ size: 1 })).toBe('damaged')
    expect(await downloadOf({ id: '../users' })).toBe('damaged')
  })

  it('can be deleted only by its uploader, which frees its storage', async () => {
    const [ada, bob] = [await openClient(edge.url), await openClient(edge.url)]
    const before = await storedBytesAt(edge)
    const attachment = await attachments.upload(ada, photo)

    expect(await codeOf(attachments.delete(bob, attachment))).toBe('not-allowed')
    await attachments.delete(ada, attachment)

    expect(await codeOf(attachments.download(bob, attachment))).toBe('not-found')
    expect(await storedBytesAt(edge)).toBe(before)
  })

  it('says what to raise if it exceeds the allowance, before more than one chunk is sent', async () => {
    const ada = await openClient(edge.url)
    const onProgress = vi.fn()
    const film = new Blob(Array.from({ length: 60 }, () => photo))

    await expect(attachments.upload(ada, film, { onProgress })).rejects.toMatchObject({
      code: 'quota',
      hint: 'Raise ALLOWANCE_SCALE at the edge',
    })
    expect(onProgress).not.toHaveBeenCalled()
  })

  it('gives up during an outage if it has a timeout', async () => {
    const ada = await openClient(edge.url)
    edge.setOnline(ada, false)

    expect(await codeOf(attachments.upload(ada, photo, { timeoutMs: 100 }))).toBe('timeout')
  })

  it('gives up by default once it has made no progress for a while', async () => {
    const ada = await openClient(edge.url)
    const attachment = await attachments.upload(ada, photo)
    vi.spyOn(globalThis, 'fetch').mockRejectedValue(new TypeError('Failed to fetch'))
    vi.useFakeTimers()

    let code = 'pending'
    void codeOf(attachments.download(ada, attachment)).then((result) => (code = result))
    await expect.poll(() => fetch).toHaveBeenCalled()
    await vi.advanceTimersByTimeAsync(2 * DEFAULT_TIMEOUT_MS)
    vi.useRealTimers()

    expect(code).toBe('timeout')
  })

  it('is charged only for the chunks that have arrived', async () => {
    const ada = await openClient(edge.url)
    const before = await chargedBytesAt(edge)
    const abandoned = new AbortController()
    const options = { signal: abandoned.signal, onProgress: () => abandoned.abort() }
    const film = new Blob([new Uint8Array(40 * CHUNK_BYTES + 1)])

    expect(await codeOf(attachments.upload(ada, film, options))).toBe('aborted')
    expect((await chargedBytesAt(edge)) - before).toBeLessThan(30_000)
  })
})

it('deletes an abandoned upload after a day, and a finished one when it expires', async () => {
  await using edge = await startCloudEdge({ cloud: { latencyMs: 0 } })
  const ada = await openClient(edge.url)
  await attachments.upload(ada, photo, { ttlMs: 2 * DAY_MS })
  const bytesOfOne = await storedBytesAt(edge)

  const abandoned = new AbortController()
  const options = { signal: abandoned.signal, onProgress: () => abandoned.abort() }
  expect(await codeOf(attachments.upload(ada, photo, options))).toBe('aborted')
  expect(await storedBytesAt(edge)).toBeGreaterThan(bytesOfOne)
  await ada.close()

  await edge.advance(DAY_MS + HOUR_MS)
  await expect.poll(() => storedBytesAt(edge)).toBe(bytesOfOne)
  await edge.advance(DAY_MS)
  await expect.poll(() => storedBytesAt(edge)).toBe(0)
})
