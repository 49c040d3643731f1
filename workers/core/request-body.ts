// Reads request bodies without ever buffering more than a maximum length.

import { readStream } from '../../protocol/core/base/read-stream.ts'
import { JSON_TYPE, OCTETS } from './schema.ts'

/** Accepts binary bodies, and also bodies without a content type, which browsers can send cross-origin without a preflight. */
export function isOctets(request: Request): boolean {
  const type = mediaType(request)
  return type === undefined || type === OCTETS
}
export const isJson = (request: Request) => mediaType(request) === JSON_TYPE

function mediaType(request: Request): string | undefined {
  return request.headers.get('Content-Type')?.split(';')[0]?.trim().toLowerCase()
}

/** Returns the body if it has exactly this length, or undefined. Stops reading as soon as the body is longer. */
export async function readExactly(request: Request, length: number): Promise<Uint8Array | undefined> {
  const announced = request.headers.get('Content-Length')
  if (announced !== null && Number(announced) !== length) return undefined
  const body = await readAtMost(request, length)
  return body?.length === length ? body : undefined
}

/** Returns the body, or undefined if it is longer than `bytesMax`. */
export async function readAtMost(
  request: Request | Response,
  bytesMax: number,
): Promise<Uint8Array | undefined> {
  if (Number(request.headers.get('Content-Length') ?? 0) > bytesMax) return undefined
  return readStream(request.body, bytesMax)
}
