// Generates /openapi.json from the route declarations of all features.

import { VERSION } from '../../protocol/core/base/version.ts'
import type { EdgeFeature, Route } from './feature.ts'
import * as s from './schema.ts'

type Json = Readonly<Record<string, unknown>>
type Codes = Readonly<Record<number, readonly string[]>>

const DESCRIPTION = `The edge of a Waypost network. Pages of any origin may use it (CORS). Every response has an \`X-Request-Id\`. Errors have the body
\`{ "error": { "code", "message", "retryAfterMs"? } }\`, with \`Retry-After\` if a retry may succeed. Under overload, the edge refuses
low-priority requests first, with \`overloaded\`. The WebSocket protocol is specified in protocol/core/wire/WIRE.md.`

/** The errors that any route can return. */
const COMMON_ERRORS: Codes = {
  400: ['malformed'],
  403: [
    'host-denied',
    'origin-denied',
    'country-denied',
    'asn-denied',
    'address-denied',
    'network-denied',
    'disabled',
  ],
  408: ['timeout'],
  413: ['too-large'],
  429: ['rate-limited', 'quota'],
  500: ['misconfigured', 'internal'],
  503: ['unavailable', 'overloaded'],
}
const SERVER_ERRORS: Codes = { 401: ['not-allowed'], 403: ['not-allowed'] }
export const ADMIN_ERRORS: Codes = {
  401: ['admin-missing'],
  403: ['admin-wrong'],
  501: ['admin-off'],
}
const PASS_ERRORS: Codes = {
  401: ['pass-missing', 'pass-malformed', 'pass-expired', 'pass-forged'],
  403: ['pass-foreign', 'blacklisted', 'not-allowed', 'token-expired'],
}
const COMPAT_ERRORS: Codes = { 403: ['blacklisted', 'not-allowed'] }
const NAME_ERRORS: Codes = { 400: ['bad-name'] }

const SECURITY = {
  pass: {
    type: 'http',
    scheme: 'bearer',
    description:
      'A pass from POST /v1/passes, or from a room or mailbox. On a closed edge, append a dot and the token in base64url. A closed edge requires it on all mail and DHT routes',
  },
  server: {
    type: 'http',
    scheme: 'bearer',
    description: 'The current time, signed with TOKEN_SECRET. `waypost/server` creates it',
  },
  admin: {
    type: 'http',
    scheme: 'bearer',
    description:
      'The ADMIN_TOKEN of the deployment. Read-only monitoring routes do not need it if NETWORK_VIEW is `open`',
  },
}

const ErrorBody = s.object(
  {
    error: s.object({
      code: s.text(),
      message: s.described('An explanation for developers', s.text()),
      retryAfterMs: s.optional(
        s.described('The same request may succeed after this time', s.count),
      ),
    }),
  },
  'Error',
)

/**
 * Builds the document. Tests set `strict` to forbid undeclared fields. The published document
 * allows them, so that we can add fields later.
 */
export function openApiDocument(features: readonly EdgeFeature[], { strict = false } = {}): Json {
  const paths: Record<string, Record<string, Json>> = {}
  for (const { name, routes = {} } of features) {
    for (const [at, route] of Object.entries(routes)) {
      const [method = '', pattern = ''] = at.split(' ')
      const path = pattern.replace(/:(\w+)/g, '{$1}')
      paths[path] = { ...paths[path], [method.toLowerCase()]: operationOf(at, name, route) }
    }
  }

  const schemas: Record<string, unknown> = {}

  /** Moves each schema that has a title into `components`, and leaves a reference in its place. */
  const refer = (_: string, value: unknown): unknown => {
    const { title, ...schema } = (value ?? {}) as {
      title?: unknown
      additionalProperties?: unknown
    }
    if (!strict && schema.additionalProperties === false) {
      delete schema.additionalProperties
    }

    if (typeof title !== 'string') {
      return value !== null && typeof value === 'object' && !Array.isArray(value) ? schema : value
    }

    schemas[title] ??= JSON.parse(JSON.stringify(schema, refer))
    return { $ref: `#/components/schemas/${title}` }
  }

  const referred = JSON.parse(JSON.stringify(paths, refer))
  return {
    openapi: '3.1.0',
    info: {
      title: 'Waypost',
      version: VERSION,
      description: DESCRIPTION,
      license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
    },
    servers: [{ url: '/', description: 'This edge' }],
    tags: features.map(({ name }) => ({ name })),
    paths: referred,
    components: { schemas, securitySchemes: SECURITY },
  }
}

function operationOf(at: string, tag: string, route: Route): Json {
  const {
    summary,
    description,
    access,
    path = {},
    query = {},
    headers = {},
    body,
    responses,
    errors = {},
  } = route

  const { security, errors: accessErrors } = describeAccess(access)
  const parameters = [
    ...Object.entries(path).map(([name, schema]) => ({
      ...parameterOf(name, schema, 'path'),
      required: true,
    })),
    ...Object.entries(query).map(([name, schema]) => parameterOf(name, schema, 'query')),
    ...Object.entries(headers).map(([name, schema]) => parameterOf(name, schema, 'header')),
  ]

  const codes = [
    errors,
    COMMON_ERRORS,
    'network' in query || 'path' in route ? NAME_ERRORS : {},
    accessErrors,
  ]

  return {
    operationId: operationId(at),
    tags: [tag],
    summary,
    ...(description !== undefined && { description }),
    security,
    ...(parameters.length > 0 && { parameters }),
    ...(body !== undefined && {
      requestBody: { description: body.description, required: true, content: contentOf(body) },
    }),
    responses: responsesOf(responses, codes),
  }
}

function describeAccess(access: Route['access']): { security: readonly Json[]; errors: Codes } {
  if (access === 'public') {
    return { security: [], errors: {} }
  }

  if (access === 'server') {
    return { security: [{ server: [] }], errors: SERVER_ERRORS }
  }

  if (typeof access === 'string') {
    return { security: [{ admin: [] }], errors: ADMIN_ERRORS }
  }

  if ('compatRoom' in access) {
    return { security: [], errors: COMPAT_ERRORS }
  }

  // An empty security requirement means that the pass is optional.
  return { security: [{ pass: [] }, ...(access.anonymous ? [{}] : [])], errors: PASS_ERRORS }
}

/** Returns `getRoomsRoom` for `GET /v1/rooms/:room`. */
function operationId(at: string): string {
  const [method = '', ...words] = at.replace('/v1', '').match(/[A-Za-z]+/g) ?? []
  return (
    method.toLowerCase() + words.map((word) => `${word[0]?.toUpperCase()}${word.slice(1)}`).join('')
  )
}

function parameterOf(name: string, { description, ...schema }: s.Schema, where: string): Json {
  return { name, in: where, ...(description !== undefined && { description }), schema }
}

function contentOf({ content = {} }: s.Body): Json {
  return Object.fromEntries(
    Object.entries(content).map(([type, schema]) => [type, schema === undefined ? {} : { schema }]),
  )
}

function responsesOf(successes: Route['responses'], errors: readonly Codes[]): Json {
  const responses: Record<string, Json> = {}
  for (const [status, success] of Object.entries(successes)) {
    responses[status] = responseOf(success)
  }

  const byStatus = Map.groupBy(
    errors.flatMap((codes) => Object.entries(codes)),
    ([status]) => status,
  )
  for (const [status, entries] of byStatus) {
    const codes = [...new Set(entries.flatMap(([, each]) => each))].sort()
    const these = {
      type: 'object',
      properties: { error: { type: 'object', properties: { code: { enum: codes } } } },
    }
    const schema: s.Schema = { allOf: [ErrorBody, these] }
    const success = successes[Number(status)]?.content?.[s.JSON_TYPE]
    const description = codes.map((code) => `\`${code}\``).join(', ')
    responses[status] = responseOf(
      s.json(
        success === undefined
          ? description
          : `${successes[Number(status)]?.description}. Or ${description}`,
        success === undefined ? schema : { anyOf: [success, schema] },
      ),
    )
  }

  return responses
}

function responseOf(success: s.Body): Json {
  const headers = Object.entries(success.headers ?? {}).map(([name, description]) => [
    name,
    { description, schema: { type: 'string' } },
  ])

  return {
    description: success.description,
    ...(headers.length > 0 && { headers: Object.fromEntries(headers) }),
    ...(success.content !== undefined && { content: contentOf(success) }),
  }
}
