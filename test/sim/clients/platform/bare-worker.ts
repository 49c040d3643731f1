// A Worker that runs the checks and the handler of a GET route, with a minimal imitation of hono's
// context. The random schedules use it for speed, and so leave out the real Worker's middleware:
// rate limits, metrics and circuit breakers. This file is bundled with the product.

interface WorkerCode {
  readonly routes: Readonly<
    Record<string, { handler(context: object): Response | Promise<Response> }>
  >
  settings(env: object): object
  checkRoute(context: object, route: object): Promise<Response | undefined>
}

export const bareWorker = (code: WorkerCode) => ({
  async fetch(request: Request, env: object): Promise<Response> {
    const url = new URL(request.url)
    const [, version, kind, room] = url.pathname.split('/')
    const route = code.routes[`GET /${version}/${kind}${room === undefined ? '' : '/:room'}`]
    if (route === undefined) {
      throw new Error(`the simulation has no route for ${url.pathname}`)
    }

    const query = (name: string) => url.searchParams.get(name) ?? undefined
    const variables: Record<string, unknown> = {
      features: [],
      settings: code.settings(env),
    }
    const validated = new Map<string, object>()
    const context = {
      env,
      req: {
        raw: request,
        url: request.url,
        query,
        addValidatedData: (target: string, values: object) => validated.set(target, values),
        valid: (target: string) => validated.get(target),
        queries: (name: string) => url.searchParams.getAll(name),
        param: () => decodeURIComponent(room ?? ''),
        header: (name: string) => request.headers.get(name) ?? undefined,
      },
      get: (name: string) => variables[name],
      set: (name: string, value: unknown) => Object.assign(variables, { [name]: value }),
      json: (body: unknown, status: number) => new Response(JSON.stringify(body), { status }),
    }

    return (await code.checkRoute(context, route)) ?? route.handler(context)
  },
})
