// Recognises the failures whose cause is a quota: one of the edge's own budgets, or a limit of
// Cloudflare's Free plan. These failures must be recognised by their message, because an error
// loses its class and properties when it is thrown across a Durable Object call.

const PREFIX = 'quota: '
/**
 * Cloudflare's wording, as in "Exceeded allowed rows written in Durable Objects free tier."
 * (December 2026).
 */
const FREE_PLAN = /Exceeded allowed (.*) in Durable Objects free tier/

export function quotaError(problem: string): Error {
  return new Error(PREFIX + problem)
}

/** Returns what has run out, or undefined if the error has another cause. */
export function findQuotaProblem(error: unknown): string | undefined {
  if (!(error instanceof Error)) {
    return undefined
  }

  if (error.message.startsWith(PREFIX)) {
    return error.message.slice(PREFIX.length)
  }

  const resource = FREE_PLAN.exec(error.message)?.[1]
  if (resource !== undefined) {
    return `Cloudflare's Free plan has reached its limit for ${resource}`
  }

  // Drizzle wraps storage errors, so check the cause too.
  return findQuotaProblem(error.cause)
}

/**
 * Recognises the page with error 1027, which Cloudflare sends without running the Worker. Returns
 * undefined for any other response.
 */
export function findQuotaProblemInResponse(status: number, body: string): string | undefined {
  const isLimit = status === 429 && /(?:error code:|Error) 1027\b/.test(body)
  return isLimit ? "Cloudflare's Free plan has reached its limit for Worker requests" : undefined
}
