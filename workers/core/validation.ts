// Validates a request against the schemas of its route, so that a handler only sees values that
// /openapi.json allows.
//
// Handlers build the names of Durable Objects from parameters. An unvalidated parameter could
// address a different object from the one that the caller's token was checked for, so these checks
// are part of access control.

import { REQUEST_BYTES_MAX } from '../../protocol/core/edge/rate-limit/limits.ts'
import type { EdgeContext, Route } from './feature.ts'
import { readBody } from './read-body.ts'
import { refuse } from './refusal.ts'
import { JSON_TYPE, OCTETS, type Schema } from './schema.ts'
import { findProblem } from './schema-problems.ts'

/** Refuses a request whose path, query or headers do not match the route's schemas. */
export function checkParameters(c: EdgeContext, route: Route): Response | undefined {
  const { path = {}, query = {}, headers = {} } = route
  for (const [name, schema] of Object.entries(path)) {
    const problem = findParameterProblem(schema, [c.req.param(name) ?? ''], name)
    if (problem !== undefined) {
      return refuse(c, 400, 'bad-name', problem)
    }
  }

  for (const [name, schema] of Object.entries(query)) {
    const problem = findParameterProblem(schema, c.req.queries(name) ?? [], name)
    if (problem !== undefined) {
      // The network is a name, like the parameters in the path, so it gets the same code.
      const code = name === 'network' ? 'bad-name' : 'malformed'
      return refuse(c, 400, code, problem)
    }
  }

  for (const [name, schema] of Object.entries(headers)) {
    const value = c.req.header(name)
    const problem = findParameterProblem(schema, value === undefined ? [] : [value], name)
    if (problem !== undefined) {
      return refuse(c, 400, 'malformed', problem)
    }
  }

  return undefined
}

/** `values` has one text for each time that the parameter occurs. A missing parameter is valid. */
function findParameterProblem(
  schema: Schema,
  values: readonly string[],
  name: string,
): string | undefined {
  const [value] = values
  if (value === undefined) {
    return undefined
  }

  if (schema.type === 'array') {
    return findProblem(schema, values, name)
  }

  // Reject repeated parameters, because parsers disagree about which value to use.
  if (values.length > 1) {
    return `${name} must be given only once`
  }

  const isInteger = schema.type === 'integer' && /^\d+$/.test(value)
  return findProblem(schema, isInteger ? Number(value) : value, name)
}

/**
 * Returns the media type of the request's body. A request without a Content-Type counts as binary,
 * so that clients can omit the header and spare the browser a CORS preflight.
 */
export const getMediaType = (c: EdgeContext) =>
  c.req.header('Content-Type')?.split(';')[0]?.trim().toLowerCase() ?? OCTETS

/**
 * Reads the body of a route that declares one, and refuses the request if the body's type, size or
 * JSON schema does not match. Handlers read a valid body with `c.get('bodyBytes')` or `getBody`.
 */
export async function checkBody(c: EdgeContext, route: Route): Promise<Response | undefined> {
  const { body, errors = {}, bytesMax = REQUEST_BYTES_MAX } = route
  if (body?.content === undefined) {
    return undefined
  }

  const types = Object.keys(body.content)

  // A route asks for this check by listing status 415 among its errors. The others accept any
  // content type, so that browsers can call them without a preflight request.
  const checksMediaType = 415 in errors
  if (checksMediaType && !types.includes(getMediaType(c))) {
    const message = `the Content-Type must be ${types.join(' or ')}`
    return refuse(c, 415, 'unsupported-media-type', message)
  }

  const bytes = await readBody(c, bytesMax)
  if (bytes instanceof Response) {
    return bytes
  }

  c.set('bodyBytes', bytes)

  const schema = body.content[JSON_TYPE]
  if (schema === undefined) {
    return undefined
  }

  let value: unknown
  try {
    value = JSON.parse(new TextDecoder().decode(bytes))
  } catch {
    return refuse(c, 400, 'malformed', 'the body must be JSON')
  }

  const problem = findProblem(schema, value, 'body')
  if (problem !== undefined) {
    return refuse(c, 400, 'malformed', problem)
  }

  c.set('checkedBody', { schema, value })
  return undefined
}

/** Returns the request's JSON body. Throws unless it has been checked against this very schema. */
export function getBody<Value>(c: EdgeContext, schema: Schema<Value>): Value {
  const body = c.get('checkedBody')
  if (body?.schema !== schema) {
    throw new TypeError('the route does not declare a JSON body with this schema')
  }

  return body.value as Value
}
