// Checks a request against the declaration of its route, so that a handler only sees admitted
// callers, and values that /openapi.json allows.
//
// Handlers build the names of Durable Objects from parameters. An unvalidated parameter could
// address a different object from the one that the caller's token was checked for, so validation is
// part of access control.

import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import { REQUEST_BYTES_MAX } from '../../protocol/core/edge/rate-limit/limits.ts'
import type { EdgeContext, Route } from '../core/feature.ts'
import { isUpgrade, refuse } from '../core/refusal.ts'
import { JSON_TYPE, networkName, OCTETS, type Schema } from '../core/schema.ts'
import { readBody } from '../rate-limit/read-body.ts'
import { checkAccess } from './route-access.ts'

/** Returns a refusal unless the request may reach the handler. */
export async function checkRoute(c: EdgeContext, route: Route): Promise<Response | undefined> {
  const invalid = checkParameters(c, route)
  if (invalid !== undefined) {
    return invalid
  }

  const isSocketOnly = 101 in route.responses && !(200 in route.responses)
  if (isSocketOnly && !isUpgrade(c.req.raw)) {
    return refuse(c, 426, 'upgrade-required', 'this route is a WebSocket', {
      headers: { Upgrade: 'websocket' },
    })
  }

  const network = requestedNetwork(c, route)
  if (network !== undefined) {
    c.set('network', network)
  }

  // The body is read only after the caller has been admitted.
  const refusal = (await checkAccess(c, route)) ?? (await route.authenticate?.(c))
  return refusal ?? checkBody(c, route)
}

/** The network comes from the standard `network` parameter, or else from the route's own rule. */
function requestedNetwork(c: EdgeContext, route: Route): string | undefined {
  if (route.query?.network === networkName) {
    return c.req.query('network') ?? DEFAULT_NETWORK
  }

  return route.network?.(c)
}

// ---- parameters and bodies ----------------------------------------------------------------------

/** Refuses a request whose path, query or headers do not match the route's schemas. */
function checkParameters(c: EdgeContext, route: Route): Response | undefined {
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
async function checkBody(c: EdgeContext, route: Route): Promise<Response | undefined> {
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

// ---- JSON Schema --------------------------------------------------------------------------------

/**
 * The JSON Schema keywords that request schemas may use. A test fails if a route uses any other
 * keyword.
 */
interface Keywords {
  readonly type?: string
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly anyOf?: readonly Schema[]
  readonly minimum?: number
  readonly maximum?: number
  readonly pattern?: string
  readonly maxLength?: number
  readonly items?: Schema
  readonly minItems?: number
  readonly maxItems?: number
  readonly properties?: Readonly<Record<string, Schema>>
  readonly required?: readonly string[]
  readonly additionalProperties?: Schema | false
  /**
   * Describes a valid value in error messages. If it is absent, the error quotes the pattern
   * instead.
   */
  readonly $comment?: string
}

/**
 * Describes the first part of `value` that does not match the schema, or returns undefined if it is
 * valid.
 */
function findProblem(schema: Schema, value: unknown, name: string): string | undefined {
  const keywords = schema as Keywords

  const allowedValues = 'const' in keywords ? [keywords.const] : keywords.enum
  if (allowedValues !== undefined) {
    return allowedValues.includes(value)
      ? undefined
      : `${name} must be ${allowedValues.join(' or ')}`
  }

  if (keywords.anyOf !== undefined) {
    const problems = keywords.anyOf.map((option) => findProblem(option, value, name))
    return problems.includes(undefined) ? undefined : problems[0]
  }

  switch (keywords.type) {
    case 'null':
      return value === null ? undefined : `${name} must be null`

    case 'boolean':
      return typeof value === 'boolean' ? undefined : `${name} must be true or false`

    case 'integer':
    case 'number':
      return findNumberProblem(keywords, value, name)

    case 'string':
      return findStringProblem(keywords, value, name)

    case 'array':
      return findListProblem(keywords, value, name)

    default:
      return findObjectProblem(keywords, value, name)
  }
}

function findNumberProblem(keywords: Keywords, value: unknown, name: string): string | undefined {
  const { type, minimum = 0, maximum = Number.MAX_SAFE_INTEGER } = keywords

  const hasRightType = typeof value === 'number' && (type === 'number' || Number.isInteger(value))
  if (hasRightType && value >= minimum && value <= maximum) {
    return undefined
  }

  const expected = type === 'number' ? 'a number' : 'a whole number'
  return `${name} must be ${expected} from ${minimum} to ${maximum}`
}

function findStringProblem(keywords: Keywords, value: unknown, name: string): string | undefined {
  const { pattern, maxLength = Number.POSITIVE_INFINITY, $comment } = keywords
  if (typeof value !== 'string') {
    return `${name} must be a string`
  }

  if (value.length > maxLength) {
    return `${name} must have at most ${maxLength} characters`
  }

  if (pattern === undefined || new RegExp(pattern, 'u').test(value)) {
    return undefined
  }

  const expected = $comment ?? `a string that matches ${pattern}`
  return `${name} must be ${expected}`
}

function findListProblem(keywords: Keywords, values: unknown, name: string): string | undefined {
  if (!Array.isArray(values)) {
    return `${name} must be a list`
  }

  const { items, minItems = 0, maxItems = Number.POSITIVE_INFINITY } = keywords
  if (values.length < minItems) {
    return `${name} must have at least ${minItems} items`
  }

  if (values.length > maxItems) {
    return `${name} must have at most ${maxItems} items`
  }

  for (const [index, item] of values.entries()) {
    const problem = items && findProblem(items, item, `${name}[${index}]`)
    if (problem !== undefined) {
      return problem
    }
  }

  return undefined
}

function findObjectProblem(keywords: Keywords, value: unknown, name: string): string | undefined {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    return `${name} must be an object`
  }

  const { properties = {}, required = [], additionalProperties } = keywords
  const missing = required.find((field) => !Object.hasOwn(value, field))
  if (missing !== undefined) {
    return `${name} must have the field ${missing}`
  }

  for (const [field, fieldValue] of Object.entries(value)) {
    const schema = Object.hasOwn(properties, field) ? properties[field] : additionalProperties
    if (schema === false) {
      return `${name} may only have the fields ${Object.keys(properties).join(', ')}`
    }

    const problem = schema && findProblem(schema, fieldValue, `${name}.${field}`)
    if (problem !== undefined) {
      return problem
    }
  }

  return undefined
}
