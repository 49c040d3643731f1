// Recognises the failures whose cause is a quota: a user's allowance, a limit of Cloudflare's Free
// plan, a spending limit of a paid account, or a full disk. These failures must be recognised by
// their message, because an error loses its class and properties when it is thrown across a
// Durable Object call.

const PREFIX = 'quota: '
/**
 * Cloudflare's wording, as in "Exceeded allowed rows written in Durable Objects free tier."
 * (December 2026).
 */
const FREE_PLAN = /Exceeded allowed (.*) in Durable Objects free tier/
/** From developers.cloudflare.com/durable-objects/platform/spend-management/ (December 2026). */
const SPENDING_LIMIT = "Exceeded the account's spending cap for Durable Objects"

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

  if (error.message.includes(SPENDING_LIMIT)) {
    return 'the Cloudflare account has reached its spending limit for Durable Objects'
  }

  if (error.message.includes('SQLITE_FULL')) {
    return "the edge's disk, or the database of one of its objects, is full"
  }

  // Drizzle wraps storage errors, so check the cause too.
  return findQuotaProblem(error.cause)
}

/**
 * Runs a write that its caller repeats on a later occasion, so that a quota which refuses it does
 * not fail a read, or a request whose own data is already stored.
 */
export function skipIfOverQuota(write: () => void): void {
  try {
    write()
  } catch (error) {
    if (findQuotaProblem(error) === undefined) {
      throw error
    }
  }
}

/** Returns the code on an error page that Cloudflare has sent in place of the Worker's response. */
export function findCloudflareErrorCode(status: number, body: string): string | undefined {
  return status >= 400 ? /(?:error code:|Error) (1\d{3})\b/.exec(body)?.[1] : undefined
}

/** Returns what has run out, or undefined if the response is not Cloudflare's page for a limit. */
export function findQuotaProblemInResponse(status: number, body: string): string | undefined {
  const code = findCloudflareErrorCode(status, body)
  if (status === 429 && code === '1027') {
    return "Cloudflare's Free plan has reached its limit for Worker requests"
  }

  // This error has other causes too, so we do not claim to know which one it is
  // (developers.cloudflare.com/workers/platform/spend-management/, December 2026).
  return code === '1103'
    ? 'Cloudflare reports error 1103, as it does at a spending limit'
    : undefined
}
