// Checks that opening a feed costs the same at any length, in the production-like mode.
//
// A client makes the newest posts. The older ones are copies of a real row, which we insert into
// the object's database while the edge is stopped, because a million posts would take hours.

import { globSync, mkdtempDisposableSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'
import { openFeed } from '../../../../client/features/documents/feeds/index.ts'
import { findTag } from '../../../../protocol/features/documents/feeds/posts.ts'
import { connectByRelay } from '../../../support/clients/relay-client.ts'
import { TOKEN_SECRET, withAccess } from '../../../support/clients/tokens.ts'
import type { LongRun } from '../../../support/long-run.ts'
import { startCloudEdge } from '../../../support/servers/cloud-edge.ts'

const REAL_POSTS = 100
const LATER_POSTS = 300
const NEWCOMERS = 5
const CONTENT = { text: 'A message of a usual length, with some seventy characters in it, or so.' }

/** The size is the length of the longest history. */
export const feeds: LongRun = {
  size: 1_000_000,
  async run(size, { print }) {
    const results: Awaited<ReturnType<typeof measure>>[] = []
    for (const length of [...[200, 20_000].filter((each) => each < size), size]) {
      results.push(await measure(Math.max(length, 2 * REAL_POSTS)))
      print(JSON.stringify(results.at(-1)))
    }

    const [shortest, longest] = [results[0]!, results.at(-1)!]
    const faults = (['openingBytes', 'openingRowsRead'] as const)
      .filter((cost) => !(longest[cost] < 1.1 * shortest[cost]))
      .map((cost) => `${cost} has grown from ${shortest[cost]} to ${longest[cost]}`)

    return { faults, counts: longest }
  },
}

const startEdge = (stateFolder: string) =>
  startCloudEdge({ stateFolder, vars: { TOKEN_SECRET }, cloud: { latencyMs: 0, plan: 'paid' } })

/** Opens the feed as a new user, and counts the bytes that all of that user's sockets receive. */
async function joinChat(url: string, userId: string) {
  const traffic = { bytes: 0 }
  const { WebSocket } = globalThis
  globalThis.WebSocket = class extends WebSocket {
    constructor(...args: ConstructorParameters<typeof WebSocket>) {
      super(...args)
      this.addEventListener('message', ({ data }) => {
        traffic.bytes += data.byteLength ?? data.length
      })
    }
  }

  try {
    const waypost = await connectByRelay(url, { ...withAccess({ userId }), features: [] })
    const feed = await openFeed(await waypost.room('team').ready, 'general').ready
    return { feed, traffic, [Symbol.asyncDispose]: () => waypost.close() }
  } finally {
    globalThis.WebSocket = WebSocket
  }
}

async function measure(length: number) {
  using folder = mkdtempDisposableSync(join(tmpdir(), 'waypost-feed-'))
  copyPost(folder.path, await makeFirstPost(folder.path), length - REAL_POSTS)

  await using edge = await startEdge(folder.path)
  await using author = await joinChat(edge.url, 'ada')
  const post = async (count: number) => {
    for (let index = 0; index < count; index++) {
      await author.feed.post(CONTENT)
    }
  }
  await post(REAL_POSTS)

  const openings: { ms: number; bytes: number; rows: number }[] = []
  for (let index = 0; index < NEWCOMERS; index++) {
    await edge.evict()
    await edge.resetMeters()
    const startMs = performance.now()
    await using newcomer = await joinChat(edge.url, `newcomer-${index}`)
    const ms = Math.round(performance.now() - startMs)

    if (newcomer.feed.count !== length || newcomer.feed.posts.length !== 50) {
      throw new Error('a newcomer did not get the newest page')
    }
    openings.push({ ms, bytes: newcomer.traffic.bytes, rows: (await edge.meters()).rowsRead })
  }

  await using member = await joinChat(edge.url, 'bob')
  member.traffic.bytes = 0
  await edge.resetMeters()
  await post(LATER_POSTS)
  while (member.feed.count < length + LATER_POSTS) {
    await new Promise<void>((resolve) => member.feed.on('change', resolve))
  }

  const median = (cost: keyof (typeof openings)[0]) =>
    openings.map((opening) => opening[cost]).sort((a, b) => a - b)[NEWCOMERS >> 1]!

  return {
    length,
    openingBytes: median('bytes'),
    openingRowsRead: median('rows'),
    openingMs: median('ms'),
    followingBytes: member.traffic.bytes,
    rowsWrittenPerPost: (await edge.meters()).rowsWritten / LATER_POSTS,
  }
}

async function makeFirstPost(folder: string): Promise<string> {
  await using edge = await startEdge(folder)
  await using author = await joinChat(edge.url, 'ada')
  return (await author.feed.post(CONTENT)).id
}

function copyPost(folder: string, id: string, lastNumber: number): void {
  const keyOf = (number: number) => `post/general/${String(number).padStart(10, '0')}`

  for (const path of globSync(join(folder, '**/*.sqlite'))) {
    using database = new DatabaseSync(path)
    const hasRows = database.prepare("SELECT 1 FROM sqlite_schema WHERE name = '_cf_KV'").get()
    const first =
      hasRows && database.prepare('SELECT value FROM _cf_KV WHERE key = ?').get(keyOf(1))
    if (first === undefined) {
      continue
    }

    // A row's number precedes its tag.
    const row = Buffer.from(first.value as Uint8Array)
    const numberAt = row.indexOf(Buffer.from(findTag(id)!, 'base64url')) - 4
    const insert = database.prepare('INSERT INTO _cf_KV VALUES (?, ?)')

    database.exec('BEGIN')
    for (let number = 2; number <= lastNumber; number++) {
      row.writeUInt32BE(number, numberAt)
      insert.run(keyOf(number), row)
    }
    database.exec('COMMIT')
  }
}
