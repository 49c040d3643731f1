// Converts the text with which the edge refuses a request or a socket into an error.

import { type ErrorCode, WaypostError } from '../base/errors.ts'

/**
 * The edge words its refusals as "what happened; advice". This splits such a text into the message
 * and the hint.
 */
export function refusalError(
  code: ErrorCode,
  text: string,
  options?: { readonly cause: unknown; readonly retryAfterMs?: number },
): WaypostError {
  const [problem = '', advice] = text.split(/; (.*)/)
  return new WaypostError(code, problem, {
    ...options,
    ...(advice && { hint: advice.replace(/./, (first) => first.toUpperCase()) }),
  })
}
