// A fake api.cloudflare.com that implements just enough of the API for the real wrangler to deploy
// one Worker.

import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'

export interface Binding {
  readonly type: string
  readonly name: string
  readonly text?: string
  readonly json?: unknown
  readonly class_name?: string
}

interface Metadata {
  readonly main_module: string
  readonly compatibility_date: string
  readonly compatibility_flags: string[]
  readonly bindings: readonly Binding[]
  readonly exports?: Readonly<
    Record<string, { readonly state?: string; readonly storage?: string }>
  >
  readonly observability: unknown
}

export interface Upload extends Metadata {
  readonly account: string
  /** The main module. */
  readonly script: string
  readonly modules: readonly File[]
  readonly sourceMaps: readonly File[]
  /** The Durable Object classes that exist after this upload. */
  readonly classes: readonly string[]
}

type Reply =
  | { readonly result: unknown }
  | {
      readonly status: number
      readonly code: number
      readonly message: string
      readonly meta?: object
    }

export const TEMPORARY_ACCOUNT = 'e'.repeat(32)
export const TURN_KEY = { uid: '7'.repeat(32), key: '8'.repeat(64) }

/** The replies with which wrangler creates a temporary account, as far as its source shows them. */
function provisioningReply(path: string): Reply {
  if (path.endsWith('/challenge')) {
    return { result: { challengeToken: 'invented', seed: 'A'.repeat(43), k: 1, g: 1 } }
  }

  const expiresAt = new Date(Date.now() + 3_600_000)
  const account = { id: TEMPORARY_ACCOUNT, name: 'Trial', apiToken: 'invented', expiresAt }
  return { result: { account, claim: { url: 'https://claim.example.test', expiresAt } } }
}

/** Cloudflare refuses an upload that neither declares nor deletes a class that exists. */
function orphanRefusal(classes: readonly string[]): Reply {
  const details = classes.map((name) => ({
    class: name,
    scenario: 'orphaned_provisioned_namespace',
    message: 'The class has a namespace, but is missing from exports',
  }))

  return { status: 400, code: 100_402, message: 'Exports reconciliation failed', meta: { details } }
}

export class CloudflareApi implements Disposable {
  readonly uploads: Upload[] = []
  readonly secrets: Record<string, string> = {}
  /** The paths of the static files in the last deploy. */
  assets: readonly string[] = []
  accounts = [{ id: 'a'.repeat(32), name: 'Personal' }]
  readonly turnKeys: { readonly account: string; readonly name: string }[] = []
  /** Cloudflare documents `key`, but is reported to send `secret`. */
  turnTokenField: 'key' | 'secret' = 'secret'
  /** The server for which the TURN service issues credentials. */
  turnServer: object = { urls: 'turns:turn.example.test:443', username: 'a', credential: 'b' }
  /** Requests whose path matches this pattern are refused. */
  refused: RegExp | undefined

  readonly #server = createServer(async (request, response) => {
    // The TURN service has another origin at Cloudflare, and does not wrap its responses.
    if (request.url === `/turn/keys/${TURN_KEY.uid}/credentials/generate-ice-servers`) {
      const isAuthorized = request.headers.authorization === `Bearer ${TURN_KEY.key}`
      response.writeHead(isAuthorized ? 201 : 401)
      response.end(JSON.stringify(isAuthorized ? { iceServers: [this.turnServer] } : {}))
      return
    }

    const reply = await this.#reply(request)
    const success = 'result' in reply
    response.writeHead(success ? 200 : reply.status, { 'Content-Type': 'application/json' })
    response.end(
      JSON.stringify({ success, errors: success ? [] : [reply], messages: [], ...reply }),
    )
  })

  /** Resolves to the environment variables that point wrangler at this server. */
  async listen(): Promise<Record<string, string>> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    const url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`

    return {
      CLOUDFLARE_API_BASE_URL: url,
      CLOUDFLARE_TURN_API_BASE_URL: url,
      CLOUDFLARE_API_TOKEN: 'invented',
      WRANGLER_SEND_METRICS: 'false',
      WRANGLER_SEND_ERROR_REPORTS: 'false',
      NO_COLOR: '1',
      NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE ?? '',
    }
  }

  [Symbol.dispose](): void {
    this.#server.close()
  }

  async #reply(request: IncomingMessage): Promise<Reply> {
    const [path = ''] = request.url?.split('?') ?? []
    const body = await buffer(request)

    if (this.refused?.test(path)) {
      return { status: 409, code: 100_117, message: 'The stand-in refuses this' }
    }

    if (path.startsWith('/user')) {
      return { result: { status: 'active', email: 'ada@example.test' } }
    }

    if (path === '/accounts') {
      return { result: this.accounts }
    }

    if (path === '/memberships') {
      return { result: this.accounts.map((account) => ({ account })) }
    }

    if (path.endsWith('/workers/subdomain')) {
      return { result: { subdomain: 'ada' } }
    }

    if (path.endsWith('/domains/changeset')) {
      return { result: { added: [], removed: [], updated: [], conflicting: [] } }
    }

    if (request.method === 'POST' && path.endsWith('/calls/turn_keys')) {
      const { name } = JSON.parse(body.toString())
      this.turnKeys.push({ account: path.split('/')[2] ?? '', name })
      return { result: { uid: TURN_KEY.uid, [this.turnTokenField]: TURN_KEY.key, name } }
    }

    if (path.startsWith('/provisioning/')) {
      return provisioningReply(path)
    }

    if (path.endsWith('/assets-upload-session')) {
      this.assets = Object.keys(JSON.parse(body.toString()).manifest)
      // An empty list of buckets says that we have all of these files already.
      return { result: { jwt: 'e30.e30.invented', buckets: [] } }
    }

    if (request.method === 'PUT' && /\/scripts\/[^/]+$/.test(path)) {
      const headers = { 'Content-Type': request.headers['content-type'] ?? '' }
      return this.#store(path.split('/')[2] ?? '', await new Response(body, { headers }).formData())
    }

    if (this.uploads.length === 0) {
      return { status: 404, code: 10_007, message: 'This Worker does not exist' }
    }

    if (path.endsWith('/secrets-bulk')) {
      for (const { name, text = '' } of Object.values<Binding>(JSON.parse(`${body}`).secrets)) {
        this.secrets[name] = text
      }

      return { result: {} }
    }

    if (path.endsWith('/secrets')) {
      return { result: Object.keys(this.secrets).map((name) => ({ name })) }
    }

    const script = { tag: 'tag', tags: [], last_deployed_from: 'wrangler' }
    const subdomain = { enabled: true, previews_enabled: false, url: 'https://app.ada.workers.dev' }
    return { result: { default_environment: { script }, deployments: [], subdomain, ...subdomain } }
  }

  async #store(account: string, form: FormData): Promise<Reply> {
    const metadata: Metadata = JSON.parse(form.get('metadata') as string)
    const { bindings, exports = {} } = metadata

    const orphans = this.uploads.at(-1)?.classes.filter((name) => !(name in exports)) ?? []
    if (orphans.length > 0) {
      return orphanRefusal(orphans)
    }

    for (const { type, name, text = '' } of bindings) {
      if (type === 'secret_text') {
        this.secrets[name] = text
      }
    }

    const script = await (form.get(metadata.main_module) as File).text()
    const files = [...form.values()].filter((part) => typeof part !== 'string')
    const sourceMaps = files.filter(({ type }) => type === 'application/source-map')
    const modules = files.filter((file) => !sourceMaps.includes(file))
    const classes = Object.keys(exports).filter((name) => exports[name]?.state !== 'deleted')
    this.uploads.push({ ...metadata, account, script, modules, sourceMaps, classes })

    return {
      result: { id: 'app', etag: 'etag', deployment_id: 'c'.repeat(32), startup_time_ms: 1 },
    }
  }
}
