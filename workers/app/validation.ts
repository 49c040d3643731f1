// Checks a request against the declaration of its route, so that a handler only sees admitted
// callers, and values that /openapi.json allows.
//
// Handlers build the names of Durable Objects from parameters. An unvalidated parameter could
// address a different object from the one that the caller's token was checked for, so validation is
// part of access control.

import type { HonoRequest } from 'hono'
import * as v from 'valibot'
import { DEFAULT_NETWORK } from '../../protocol/core/base/names.ts'
import { REQUEST_BYTES_MAX } from '../../protocol/core/edge/rate-limit/limits.ts'
import type { EdgeContext, Route } from '../core/feature.ts'
import { isUpgrade, refuse } from '../core/refusal.ts'
import { describeObjectRule, JSON_TYPE, OCTETS } from '../core/schema.ts'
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
  if (route.query?.network !== undefined && typeOf(route.query.network) === 'string') {
    return c.req.query('network') ?? DEFAULT_NETWORK
  }

  return route.network?.(c)
}

// ---- parameters and bodies ----------------------------------------------------------------------

/** Refuses invalid parameters in the path, query or headers, or else fills in `c.req.valid()`. */
function checkParameters(c: EdgeContext, route: Route): Response | undefined {
  const targets = [
    ['param', route.path],
    ['query', route.query],
    ['header', route.headers],
  ] as const

  for (const [target, schemas = {}] of targets) {
    const values: Record<string, unknown> = {}

    for (const [name, schema] of Object.entries<v.GenericSchema>(schemas)) {
      // The network is a name, like the parameters in the path, so it gets the same code.
      const code = target === 'param' || name === 'network' ? 'bad-name' : 'malformed'
      const texts = readParameter(c, target, name)

      // Reject repeated parameters, because parsers disagree about which value to use.
      if (texts.length > 1 && typeOf(schema) !== 'array') {
        return refuse(c, 400, code, `${name} must be given only once`)
      }

      const result = v.safeParse(schema, toInput(schema, texts), PARSING)
      if (!result.success) {
        return refuse(c, 400, code, describeIssue(name, result.issues[0]))
      }

      values[name] = result.output
    }

    c.req.addValidatedData(target, values)
  }

  return undefined
}

/** Returns one text for each time that the parameter occurs. */
function readParameter(c: EdgeContext, target: string, name: string): string[] {
  const req = c.req as HonoRequest<string>
  if (target === 'query') {
    return req.queries(name) ?? []
  }

  const text = target === 'param' ? req.param(name) : req.header(name)
  return text === undefined ? [] : [text]
}

/** Only digits make a number, so that `1e3`, `0x10` and an empty text are refused. */
function toInput(schema: v.GenericSchema, texts: readonly string[]): unknown {
  const [text] = texts
  if (text !== undefined && typeOf(schema) === 'array') {
    return texts
  }

  if (typeOf(schema) === 'boolean' && (text === 'true' || text === 'false')) {
    return text === 'true'
  }

  return typeOf(schema) === 'number' && /^\d+$/.test(text ?? '') ? Number(text) : text
}

/** Looks through `v.optional()`. */
const typeOf = (schema: v.GenericSchema & { wrapped?: v.GenericSchema }) =>
  (schema.wrapped ?? schema).type

/**
 * Returns the media type of the request's body. A request without a Content-Type counts as binary,
 * so that clients can omit the header and spare the browser a CORS preflight.
 */
export const getMediaType = (c: EdgeContext) =>
  c.req.header('Content-Type')?.split(';')[0]?.trim().toLowerCase() ?? OCTETS

/**
 * Reads the body of a route that declares one, and refuses the request if the body's type, size or
 * JSON schema does not match.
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

  const result = v.safeParse(schema, value, PARSING)
  if (!result.success) {
    return refuse(c, 400, 'malformed', describeIssue('body', result.issues[0]))
  }

  c.req.addValidatedData('json', result.output as object)
  return undefined
}

// ---- messages -----------------------------------------------------------------------------------

const PARSING = { abortEarly: true, message: describeRule }

/** Returns a message such as "body.keys[2] must be a string". */
function describeIssue(name: string, issue: v.GenericIssue): string {
  // A missing or unknown field is a problem of the object around it.
  const steps = issue.path?.filter(({ origin }) => origin === 'value') ?? []
  const path = steps.map(({ key }) => (typeof key === 'number' ? `[${key}]` : `.${key}`))

  return `${name}${path.join('')} ${issue.message}`
}

/** Valibot's own messages quote the value, which may be long or secret. */
function describeRule({ type, expected, requirement, input, issues }: v.GenericIssue): string {
  const unit = Array.isArray(input) ? 'items' : 'characters'

  switch (type) {
    case 'string':
    case 'number':
      return `must be a ${type}`
    case 'boolean':
      return 'must be true or false'
    case 'array':
      return 'must be a list'
    case 'object':
    case 'loose_object':
    case 'strict_object':
      return describeObjectRule(expected)
    case 'non_empty':
      return 'must not be empty'
    case 'regex':
      return `must be a string that matches ${expected}`
    case 'min_length':
      return `must have at least ${requirement} ${unit}`
    case 'max_length':
      return `must have at most ${requirement} ${unit}`
    case 'union':
      return (issues ?? []).map((issue) => describeIssue('', issue).trim()).join(', or ')
    default:
      return `must be ${expected ?? `a valid ${type}`}`
  }
}
