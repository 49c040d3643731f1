// Tests how many chunks a client has in flight on links of different speeds, in virtual time.

import { beforeEach, expect, it } from 'vitest'
import type { Attachment, AttachmentTransferOptions } from '../../../client/attachments.ts'
import type { Waypost } from '../../../client/index.ts'
import type { ServiceEnv } from '../../../protocol/core/edge/service-object.ts'
import { CHUNK_BYTES } from '../../../protocol/features/attachments/limits.ts'
import { WINDOW_CHUNKS_MAX } from '../../../protocol/features/attachments/window.ts'
import { FakeResponse } from '../../sim/clients/platform/http.ts'
import {
  errorCode,
  HOUR,
  MINUTE,
  SECOND,
  startTeam,
  type Tab,
  type Team,
} from '../../sim/clients/team.ts'
import { createFile } from '../documents/simulated-file.ts'

const STEP_MS = 100

interface ChunkRequest {
  readonly method: string
  readonly id: string
  readonly index: number
  readonly signal: AbortSignal | undefined
}

/** A link whose bandwidth the chunks in flight share equally, as those of one connection do. */
class SharedLink {
  bytesPerSecond = Number.POSITIVE_INFINITY
  /** Lets a test answer a request in place of the edge. */
  answer: (request: ChunkRequest) => FakeResponse | undefined = () => undefined
  readonly requests: ChunkRequest[] = []
  inFlightMax = 0
  readonly #inFlight = new Set<ChunkRequest>()

  constructor({ page }: Tab) {
    page.intercept = async ({ url, method }, forward, signal) => {
      const [, id = '', index] = /\/attachments\/([\w-]+)\/(\d+)/.exec(url) ?? []
      if (index === undefined) {
        return forward()
      }

      const request = { method, id, index: Number(index), signal }
      this.requests.push(request)
      await this.#carry(request)

      return signal?.aborted ? refusal(499) : (this.answer(request) ?? forward())
    }
  }

  get inFlightCount(): number {
    return [...this.#inFlight].filter(({ signal }) => !signal?.aborted).length
  }

  async #carry(request: ChunkRequest): Promise<void> {
    this.#inFlight.add(request)
    this.inFlightMax = Math.max(this.inFlightMax, this.inFlightCount)

    for (let bytes = 0; bytes < CHUNK_BYTES && !request.signal?.aborted;) {
      await new Promise<void>((resolve) => team.edge.realm.after(STEP_MS, resolve))
      bytes += (this.bytesPerSecond * STEP_MS) / SECOND / this.inFlightCount
    }

    this.#inFlight.delete(request)
  }
}

const refusal = (status: number, code = 'not-allowed') =>
  FakeResponse.json({ error: { code, message: 'refused by the test' } }, { status })

let team: Team
let tab: Tab
let link: SharedLink
beforeEach(async () => {
  team = await startTeam()
  tab = await team.device('ada').open()
  link = new SharedLink(tab)
})

const fileOf = (chunks: number) => createFile(chunks * CHUNK_BYTES)
const upload = (file: File, options?: AttachmentTransferOptions) =>
  tab.run((waypost) => team.sdk.attachments.upload(waypost, file, options))
const download = (attachment: Attachment, options?: AttachmentTransferOptions) =>
  tab.run((waypost) => team.sdk.attachments.download(waypost, attachment, options))

/** Uploads a file, and forgets the requests that this took. */
async function prepare(chunks: number): Promise<Attachment> {
  const attachment = await upload(fileOf(chunks))
  link.requests.length = 0
  link.inFlightMax = 0

  return attachment
}

/** Returns a function that transfers a file of this many chunks in the given direction. */
async function prepareTransfer(direction: string, chunks: number) {
  const attachment = direction === 'down' ? await prepare(chunks) : undefined
  return (options?: AttachmentTransferOptions) =>
    attachment === undefined ? upload(fileOf(chunks), options) : download(attachment, options)
}

/** Lets a transfer take longer than a call in the simulation normally may. */
async function finish(start: (waypost: Waypost) => Promise<unknown>): Promise<string> {
  let outcome: string | undefined
  await tab.run((waypost) => {
    void errorCode(start(waypost)).then((code) => (outcome = code))
  })
  await team.until(() => outcome, HOUR)

  return outcome!
}

const DIRECTIONS = ['up', 'down']

it.each(DIRECTIONS)('fills the window on a fast link, with rising progress (%s)', async (way) => {
  const transfer = await prepareTransfer(way, 20)
  const fractions: number[] = []

  await transfer({ onProgress: (fraction) => fractions.push(fraction) })

  expect([link.inFlightMax, link.requests.length]).toEqual([WINDOW_CHUNKS_MAX, 20])
  expect(fractions).toEqual(Array.from({ length: 20 }, (_, index) => (index + 1) / 20))
})

it.each([750_000 / 8, 3_000])('uploads one chunk at a time at %i bytes a second', async (rate) => {
  link.bytesPerSecond = rate

  expect(await finish((waypost) => team.sdk.attachments.upload(waypost, fileOf(3)))).toBe('none')
  expect([link.inFlightMax, link.requests.length]).toEqual([1, 3])
})

it('downloads one chunk at a time at 750 kbit/s', async () => {
  const attachment = await prepare(4)
  link.bytesPerSecond = 750_000 / 8

  expect(await errorCode(download(attachment))).toBe('none')
  expect([link.inFlightMax, link.requests.length]).toEqual([1, 4])
})

// This link delivers no part of an answer early, so a download must finish a chunk in 20 seconds.
it.each([
  { way: 'up', rate: 3_000 },
  { way: 'down', rate: 50_000 },
])('survives a link that falls to $rate bytes a second ($way)', async ({ way, rate }) => {
  const { attachments } = team.sdk
  const attachment = way === 'down' ? await prepare(14) : undefined
  const onProgress = (fraction: number) => {
    if (fraction >= 0.5) {
      link.bytesPerSecond = rate
    }
  }

  const outcome = await finish((waypost) =>
    attachment === undefined
      ? attachments.upload(waypost, fileOf(14), { onProgress })
      : attachments.download(waypost, attachment, { onProgress }),
  )

  expect(outcome).toBe('none')
  expect(link.inFlightMax).toBeGreaterThan(3)
  expect(link.requests.length).toBeLessThan(14 + WINDOW_CHUNKS_MAX)
})

it('shares one window among all uploads, and lets a small file overtake large ones', async () => {
  link.bytesPerSecond = 20 * CHUNK_BYTES
  const finished: number[] = []

  await tab.run((waypost) =>
    Promise.all(
      [20, 20, 20, 2].map(async (chunks) => {
        await team.sdk.attachments.upload(waypost, fileOf(chunks))
        finished.push(chunks)
      }),
    ),
  )

  expect([link.inFlightMax, finished[0]]).toEqual([WINDOW_CHUNKS_MAX, 2])
})

it('stops reading the file while its chunks keep failing', async () => {
  const file = fileOf(30)
  const { slice } = file
  let readCount = 0
  file.slice = (...range) => {
    readCount += 1
    return slice(...range)
  }
  link.answer = ({ index }) => (index < 29 ? refusal(503) : undefined)

  expect(await errorCode(upload(file))).not.toBe('none')
  expect(readCount).toBeLessThanOrEqual(WINDOW_CHUNKS_MAX + 2)
})

it.each(DIRECTIONS)('leaves no request running once a chunk is refused (%s)', async (way) => {
  const transfer = await prepareTransfer(way, 20)
  link.answer = ({ index }) => {
    if (index !== 10) {
      return undefined
    }

    link.bytesPerSecond = 10 * CHUNK_BYTES
    return refusal(403)
  }

  expect(await errorCode(transfer())).toBe('not-allowed')
  await expectSilence()
})

it.each(DIRECTIONS)('leaves no request running once it is aborted (%s)', async (way) => {
  const transfer = await prepareTransfer(way, 20)
  const controller = new AbortController()
  const fractions: number[] = []
  const onProgress = (fraction: number) => {
    fractions.push(fraction)
    if (fraction === 0.5) {
      link.bytesPerSecond = 1
      controller.abort()
    }
  }

  expect(await errorCode(transfer({ signal: controller.signal, onProgress }))).toBe('aborted')
  await expectSilence()
  expect(fractions.at(-1)).toBe(0.5)
})

async function expectSilence(): Promise<void> {
  const requestCount = link.requests.length
  expect(link.inFlightCount).toBe(0)

  await team.advance(MINUTE)
  expect(link.requests.length).toBe(requestCount)
}

it('asks only once for a file that is missing', async () => {
  const attachment = await prepare(20)
  await download(attachment)
  await tab.run((waypost) => team.sdk.attachments.delete(waypost, attachment))
  link.requests.length = 0

  expect(await errorCode(download(attachment))).toBe('not-found')
  expect(link.requests.length).toBe(1)
})

it('completes a file only with its last missing chunk, even across hibernation', async () => {
  let attemptCount = 0
  link.answer = ({ method, index }) => {
    team.edge.hibernate()
    return method === 'PUT' && index === 3 && ++attemptCount < 4 ? refusal(503) : undefined
  }

  const attachment = await upload(fileOf(6))

  expect(link.requests.at(-1)?.index).toBe(3)
  expect(await download(attachment)).toMatchObject({ size: 6 * CHUNK_BYTES })
})

it('rejects an upload of which the edge has lost a chunk', async () => {
  link.answer = ({ index }) => (index === 2 ? new FakeResponse(null, { status: 204 }) : undefined)

  expect(await errorCode(upload(fileOf(4)))).toBe('not-found')
})

/** Delays each charge on its way to the ledger, and counts those that are under way together. */
function delayCharges(delayMs: number) {
  const objects = (team.edge.env as unknown as ServiceEnv).SERVICE_OBJECTS
  const charges = { count: 0, countMax: 0 }

  const getByName = (name: string) => ({
    async run(method: string, args: readonly unknown[]) {
      if (method === 'drawForUpload') {
        charges.count += 1
        charges.countMax = Math.max(charges.countMax, charges.count)
        await new Promise<void>((resolve) => team.edge.realm.after(delayMs, resolve))
        charges.count -= 1
      }

      return objects.getByName(name).run(method, args)
    },
  })
  Object.assign(team.edge.env, { SERVICE_OBJECTS: { ...objects, getByName } })
  team.edge.hibernate()

  return charges
}

function countRows(prefix: string): number {
  const objects = [...team.edge.objects.values()]
  return objects.flatMap(({ storage }) => [...storage.kv.list({ prefix })]).length
}

it('charges several chunks at once if the ledger is far away', async () => {
  const charges = delayCharges(500)

  await upload(fileOf(20))

  expect(charges.countMax).toBe(WINDOW_CHUNKS_MAX)
  expect(countRows('chunk/')).toBe(20)
})

it('leaves nothing of an upload that is deleted while its chunks are being charged', async () => {
  const other = await prepare(1)
  const charges = delayCharges(600)
  const controller = new AbortController()
  await tab.run((waypost) => {
    const { signal } = controller
    void errorCode(team.sdk.attachments.upload(waypost, fileOf(20), { signal }))
  })
  await team.until(() => charges.count > 1)

  const { id } = link.requests[0]!
  await tab.run((waypost) => {
    controller.abort()
    return team.sdk.attachments.delete(waypost, { ...other, id })
  })
  await team.advance(MINUTE)

  expect([countRows('chunk/'), countRows('file/')]).toEqual([1, 1])
})
