// A fake api.cloudflare.com that implements just enough of the API for the real wrangler to deploy one Worker.

import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import type { AddressInfo } from 'node:net'
import { buffer } from 'node:stream/consumers'

export interface Upload {
  readonly account: string
  readonly script: string
  readonly classes: readonly string[]
  readonly observability: unknown
}

type Reply =
  | { readonly result: unknown }
  | { readonly status: number; readonly code: number; readonly message: string }

export class CloudflareApi implements Disposable {
  readonly uploads: Upload[] = []
  readonly secrets: Record<string, string> = {}
  accounts = [{ id: 'a'.repeat(32), name: 'Personal' }]
  /** Requests whose path matches this pattern are refused. */
  refused: RegExp | undefined

  readonly #server = createServer(async (request, response) => {
    const reply = await this.#reply(request)
    const success = 'result' in reply
    response.writeHead(success ? 200 : reply.status, { 'Content-Type': 'application/json' })
    response.end(JSON.stringify({ success, errors: success ? [] : [reply], messages: [], ...reply }))
  })

  /** Resolves to the environment variables that point wrangler at this server. */
  async listen(): Promise<Record<string, string>> {
    await once(this.#server.listen(0, '127.0.0.1'), 'listening')
    return {
      CLOUDFLARE_API_BASE_URL: `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`,
      CLOUDFLARE_API_TOKEN: 'invented',
      WRANGLER_SEND_METRICS: 'false',
      WRANGLER_SEND_ERROR_REPORTS: 'false',
      NO_COLOR: '1',
    }
  }

  [Symbol.dispose](): void {
    this.#server.close()
  }

  async #reply(request: IncomingMessage): Promise<Reply> {
    const [path = ''] = request.url?.split('?') ?? []
    const body = await buffer(request)
    if (this.refused?.test(path)) return { status: 409, code: 100_117, message: 'The stand-in refuses this' }
    if (path.startsWith('/user')) return { result: { status: 'active', email: 'ada@example.test' } }
    if (path === '/accounts') return { result: this.accounts }
    if (path === '/memberships') return { result: this.accounts.map((account) => ({ account })) }
    if (path.endsWith('/workers/subdomain')) return { result: { subdomain: 'ada' } }
    if (path.endsWith('/domains/changeset'))
      return { result: { added: [], removed: [], updated: [], conflicting: [] } }
    if (request.method === 'PUT' && /\/scripts\/[^/]+$/.test(path)) {
      const headers = { 'Content-Type': request.headers['content-type'] ?? '' }
      return this.#store(path.split('/')[2] ?? '', await new Response(body, { headers }).formData())
    }
    if (this.uploads.length === 0) return { status: 404, code: 10_007, message: 'This Worker does not exist' }
    if (path.endsWith('/secrets')) return { result: Object.keys(this.secrets).map((name) => ({ name })) }
    const script = { tag: 'tag', tags: [], last_deployed_from: 'wrangler' }
    const subdomain = { enabled: true, previews_enabled: false, url: 'https://app.ada.workers.dev' }
    return { result: { default_environment: { script }, deployments: [], subdomain, ...subdomain } }
  }

  async #store(account: string, form: FormData): Promise<Reply> {
    const { bindings, exports, observability, main_module: main } = JSON.parse(form.get('metadata') as string)
    for (const { type, name, text } of bindings) if (type === 'secret_text') this.secrets[name] = text
    const script = await (form.get(main) as File).text()
    this.uploads.push({ account, script, classes: Object.keys(exports), observability })
    return { result: { id: 'app', etag: 'etag', deployment_id: 'c'.repeat(32), startup_time_ms: 1 } }
  }
}
