// Measures edges from this device, and orders them by the relay score.
//
// The score (protocol/core/edge/relay-score.ts) combines latency, bandwidth, load and reliability.

import { PROOF_OF_WORK_BITS_MAX } from '../../../protocol/core/admission/limits.ts'
import { relayScore } from '../../../protocol/core/edge/relay-score.ts'
import { nowMs } from '../../host/index.ts'

/** Number of requests that measure an edge's latency and reliability. */
const SAMPLES = 4
const ANSWER_TIMEOUT_MS = 3_000
/**
 * We read no more than this of a response, so that an edge gains nothing by padding it, and cannot
 * fill our memory.
 */
const READ_BYTES_MAX = 200_000

/**
 * The measurements of one edge. `score` is between 0 and 100, and `load` and `reliability` are
 * fractions from 0 to 1.
 */
export interface RankedEdge {
  readonly url: string
  readonly score: number
  /** The time that the fastest request took. It is Infinity if the edge never answered. */
  readonly latencyMs: number
  /** This is 0 if it could not be measured, and `error` then says why. */
  readonly bandwidthMbps: number
  readonly load: number
  readonly reliability: number
  /** Why the bandwidth probe failed, or else why another request did. Undefined if none failed. */
  readonly error: unknown
}

/** Requests a path from an edge. Returns the start of the response, and how long it took. */
async function timedFetch(edge: string, path: string) {
  const startMs = nowMs()
  const init = { cache: 'no-store', signal: AbortSignal.timeout(ANSWER_TIMEOUT_MS) } as const
  const url = edge.replace(/\/$/, '') + path
  const response = await fetch(url, init)

  const text = await readStart(response)
  if (!response.ok) {
    throw new Error(`${response.url} answered with status ${response.status}`)
  }

  return { text, ms: nowMs() - startMs }
}

/** Reads up to `READ_BYTES_MAX` of a response's body, and discards the rest. */
async function readStart(response: Response): Promise<string> {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader()
  if (reader === undefined) {
    return ''
  }

  let text = ''
  let chunk = await reader.read()
  while (chunk.value && text.length < READ_BYTES_MAX) {
    text += chunk.value
    chunk = await reader.read()
  }

  await reader.cancel()
  return text.slice(0, READ_BYTES_MAX)
}

/** Measures one edge. Failed requests lower its score instead of throwing. */
async function measure(url: string, network: string): Promise<RankedEdge> {
  const requests = Array.from({ length: SAMPLES }, async () => {
    const { text, ms } = await timedFetch(url, `/v1/bootstrap?network=${network}`)
    return { ms, difficulty: Number(JSON.parse(text).difficulty) || 0 }
  })

  // A request that fails counts against the edge's reliability.
  const errors: unknown[] = []
  const recordError = (error: unknown) => {
    errors.push(error)
    return undefined
  }

  const results = await Promise.all(requests.map((request) => request.catch(recordError)))
  const answers = results.filter((result) => result !== undefined)
  const hasAnswered = answers.length > 0

  // The OpenAPI document is the largest response that an edge gives to anyone. It may be
  // compressed, so the bandwidth is a rough estimate.
  const largeResponse = hasAnswered
    ? await timedFetch(url, '/openapi.json').catch(recordError)
    : undefined

  const measurements = {
    latencyMs: Math.min(...answers.map(({ ms }) => ms)),
    bandwidthMbps: largeResponse ? toMbps(largeResponse.text.length, largeResponse.ms) : 0,
    load: estimateLoad(answers[0]?.difficulty ?? 0),
    reliability: answers.length / SAMPLES,
  }

  // Without our own region, every edge gets the same points for distance.
  const ownRegion = undefined
  const score = hasAnswered ? relayScore(measurements, ownRegion) : 0

  return { url, ...measurements, score, error: errors.pop() }
}

function toMbps(bytes: number, ms: number): number {
  const bitsPerMs = (8 * bytes) / Math.max(1, ms)
  return bitsPerMs / 1_000
}

/** An edge publishes no load, but it demands a more difficult proof of work as it gets busier. */
function estimateLoad(difficulty: number): number {
  const fraction = Math.max(0, difficulty) / PROOF_OF_WORK_BITS_MAX
  return Math.min(1, fraction)
}

/**
 * Measures the latency, bandwidth, load and reliability of each edge, and returns the edges with
 * the best score first. An edge that never answered has the score 0.
 *
 * Peers meet only if they use the same edge. So let one peer rank the edges, such as the creator of
 * a room, and share the result.
 *
 * @example
 * const ranked = await rankEdges(['https://one.example/edge', 'https://two.example/edge'])
 * const waypost = createClient({ edge: ranked.map(({ url }) => url) })
 */
export async function rankEdges(
  urls: readonly string[],
  { network = 'default' } = {},
): Promise<RankedEdge[]> {
  const edges = await Promise.all(urls.map((url) => measure(url, encodeURIComponent(network))))
  return edges.sort((one, other) => other.score - one.score)
}
