// Carries the calls of `waypost/server` to the edge's routes under /v1/server. In the edge's own
// Worker it calls the edge's handler directly, and anywhere else it uses HTTPS.

import { type Access, TOKEN_SECRET_LENGTH_MIN } from '../../../protocol/core/access/access.ts'
import {
  LOCAL_EDGE,
  LOCAL_ORIGIN,
  type LocalEdge,
  serverCredentialText,
} from '../../../protocol/core/access/server.ts'
import { type ErrorCode, WaypostError } from '../../../protocol/core/base/errors.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { DEFAULT_NETWORK, isNetworkName } from '../../../protocol/core/base/names.ts'
import {
  foreignAnswerError,
  parseEdgeError,
  parseJsonBody,
  type RouteErrors,
  responseError,
} from '../../../protocol/core/edge/error-response.ts'
import { BucketTable } from '../../../protocol/core/edge/rate-limit/bucket-table.ts'
import {
  decodeJobResult,
  encodeJob,
  type JobInput,
  type JobName,
  type JobResult,
} from '../../../protocol/features/server/jobs.ts'

/** The options of `createBackend`. */
export interface BackendOptions {
  /**
   * The URL of the edge, such as `https://example.com/edge`. Leave it out in the Worker that
   * contains the edge.
   */
  readonly edge?: string | undefined
  /**
   * The network in which all calls act, and to which `authorize` admits the user. Give each of your
   * customers its own, because networks share no users or data. Default: 'default'.
   */
  readonly network?: string | undefined
}

/** Longer than any job may take, so that the caller gets the job's own error if there is one. */
const ANSWER_TIMEOUT_MS = 90_000

/** A page's client deals with these refusals by itself, but a server leaves them to its caller. */
const SERVER_ERRORS: RouteErrors = {
  'too-large': { code: 'too-large' },
  'rate-limited': { code: 'rate-limited' },
}

const utf8 = (text: string) => new TextEncoder().encode(text)

export class Transport {
  readonly network: string
  readonly #env: object
  readonly #edge: URL | undefined

  constructor(env: object, { edge, network = DEFAULT_NETWORK }: BackendOptions) {
    if (typeof network !== 'string' || !isNetworkName(network)) {
      throw new RangeError(`createBackend: network is not well formed: ${JSON.stringify(network)}`)
    }

    if (edge !== undefined && !(URL.canParse(edge) && /^https?:/.test(edge))) {
      throw new TypeError(`createBackend: edge must be a URL, not ${JSON.stringify(edge)}`)
    }

    this.network = network
    this.#env = env

    // The URL must end in a slash, so that the routes are resolved below its path.
    this.#edge = edge === undefined ? undefined : new URL(edge.replace(/\/?$/, '/'))
  }

  /** True if the edge runs in this Worker. */
  get isLocal(): boolean {
    return this.#edge === undefined
  }

  /** Posts JSON to `/v1/server/ROUTE`, and resolves to the JSON of the response. */
  async callRoute<Result>(route: string, body: object, timeoutMs?: number): Promise<Result> {
    const response = await this.#post(route, 'application/json', JSON.stringify(body), timeoutMs)

    const answer = parseJsonBody(await this.#receive(response.text()))
    if (answer === undefined) {
      throw foreignAnswerError(this.#baseUrl)
    }

    return answer as Result
  }

  /** Has the backend's Durable Object do a job. */
  async runJob<Name extends JobName>(name: Name, input: JobInput<Name>): Promise<JobResult<Name>> {
    const job = encodeJob({ name, input })
    const response = await this.#post('jobs', 'application/octet-stream', job)
    return decodeJobResult<Name>(new Uint8Array(await this.#receive(response.arrayBuffer())))
  }

  get #baseUrl(): URL {
    return this.#edge ?? new URL(LOCAL_ORIGIN)
  }

  async #post(
    route: string,
    type: string,
    body: BodyInit,
    timeoutMs = ANSWER_TIMEOUT_MS,
  ): Promise<Response> {
    const url = new URL(`v1/server/${route}`, this.#baseUrl)
    url.searchParams.set('network', this.network)

    const request = new Request(url, { method: 'POST', headers: { 'Content-Type': type }, body })

    const response =
      this.#edge === undefined
        ? await fetchLocally(request, this.#env)
        : await this.#sendRemotely(request, timeoutMs)
    if (!response.ok) {
      const text = await response.text().catch(() => '') // The status alone still gives an error.
      throw toError(this.#baseUrl, response.status, text)
    }

    return response
  }

  async #sendRemotely(request: Request, timeoutMs: number): Promise<Response> {
    request.headers.set('Authorization', `Bearer ${await this.#createCredential()}`)

    return this.#receive(fetch(request, { signal: AbortSignal.timeout(timeoutMs) }))
  }

  /** Waits for a response or for its body. The connection can break during either. */
  #receive<Part>(part: Promise<Part>): Promise<Part> {
    return part.catch((cause) => {
      throw new WaypostError('edge-unreachable', `${this.#baseUrl} did not answer`, { cause })
    })
  }

  /**
   * Signs the current time with TOKEN_SECRET, which proves that the caller is the application's
   * server.
   */
  async #createCredential(): Promise<string> {
    const secret = requireTokenSecret(this.#env, 'createBackend: to call an edge by its URL')
    const signedAtMs = Date.now()
    const algorithm = { name: 'HMAC', hash: 'SHA-256' }
    const key = await crypto.subtle.importKey('raw', utf8(secret), algorithm, false, ['sign'])
    const signature = await crypto.subtle.sign('HMAC', key, utf8(serverCredentialText(signedAtMs)))

    return `${signedAtMs}.${toBase64url(new Uint8Array(signature))}`
  }
}

/** `purpose` begins the message of the error. */
export function requireTokenSecret(env: object, purpose: string): string {
  const secret: unknown = Reflect.get(env, 'TOKEN_SECRET')
  if (typeof secret !== 'string' || secret.length < TOKEN_SECRET_LENGTH_MIN) {
    throw new TypeError(`${purpose}, \`env\` needs the edge's TOKEN_SECRET`)
  }

  return secret
}

/** Calls the handler of the edge in this Worker. Routes for peers see a user with `access`. */
export function fetchLocally(request: Request, env: object, access: Access = {}) {
  const localEdge: LocalEdge<Request, Response> | undefined = Reflect.get(globalThis, LOCAL_EDGE)
  if (localEdge === undefined) {
    throw new TypeError(
      'createBackend: no edge runs here; pass its URL as `edge`, or call `edge()` at the top level of this Worker',
    )
  }

  return localEdge(request, env, access)
}

function toError(edge: URL, status: number, text: string): Error {
  // The edge has rejected the caller's arguments, which is a mistake in the application.
  const { message } = parseEdgeError(parseJsonBody(text))
  if (status === 400 && message !== undefined) {
    return new TypeError(message)
  }

  return responseError(edge, status, text, SERVER_ERRORS)
}

// ---- outages ------------------------------------------------------------------------------------
//
// Some problems repeat with every request, and must not flood the application's log.

const ONCE_A_MINUTE = { perSecond: 1 / 60, burst: 1 }
/** There are fewer kinds of problem than this. */
const KINDS_MAX = 32
const linesByKind = /* @__PURE__ */ new BucketTable(KINDS_MAX)

const OUTAGE_CODES: readonly ErrorCode[] = ['edge-unreachable', 'timeout', 'rate-limited', 'quota']

/** True if the edge is down or overloaded, which is no mistake of the application. */
export function isOutage(error: unknown): boolean {
  return error instanceof WaypostError && OUTAGE_CODES.includes(error.code)
}

/** Logs one line without a stack trace, unless this kind was logged within the last minute. */
export function logProblem(kind: string, text: string): void {
  if (linesByKind.take(kind, ONCE_A_MINUTE, Date.now()).ok) {
    // biome-ignore lint/suspicious/noConsole: this is the server's log
    console.warn(`Waypost: ${text}`)
  }
}
