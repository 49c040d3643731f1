// Generates the OpenAPI document from the route declarations of all features. That takes six times
// the CPU time that the Free plan gives a request, so the Worker never runs this file.
// `npm run reference` writes the result to openapi.txt, which openapi-route.ts serves.

import { toJsonSchema } from '@valibot/to-json-schema'
import * as v from 'valibot'
import { VERSION } from '../../protocol/core/base/version.ts'
import { ADMIN_ERRORS } from '../core/access/admin-token.ts'
import type { EdgeFeature, Route } from '../core/feature.ts'
import * as s from '../core/schema.ts'

type Json = Readonly<Record<string, unknown>>
/** Error codes, keyed by status. */
type ErrorCodes = Readonly<Record<number, readonly string[]>>

const DESCRIPTION = `The edge of a Waypost network. Pages of any origin may use it (CORS). Every response has an \`X-Request-Id\`. Errors have the body
\`{ "error": { "code", "message", "retryAfterMs"? } }\`, with \`Retry-After\` if a retry may succeed. Under overload, the edge refuses
low-priority requests first, with \`overloaded\`. The WebSocket protocol is specified in protocol/core/wire/WIRE.md.`

/** The errors that any route can return. */
const COMMON_ERRORS: ErrorCodes = {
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
const SERVER_AUTH_ERRORS: ErrorCodes = { 401: ['not-allowed'], 403: ['not-allowed'] }
const PASS_ERRORS: ErrorCodes = {
  401: ['pass-missing', 'pass-malformed', 'pass-expired', 'pass-forged'],
  403: ['pass-foreign', 'blacklisted', 'not-allowed', 'token-expired'],
}
const THIRD_PARTY_ERRORS: ErrorCodes = { 403: ['blacklisted', 'not-allowed'] }
/** For a route that takes the name of a network, or has a name such as a room's in its path. */
const NAME_ERRORS: ErrorCodes = { 400: ['bad-name'] }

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

const ErrorBody = s.titled('Error', {
  error: v.object({
    code: v.string(),
    message: s.described('An explanation for developers', v.string()),
    retryAfterMs: s.described('The same request may succeed after this time', v.optional(s.count)),
  }),
})

/**
 * Builds the document. Tests set `strict` to forbid undeclared fields. The published document
 * allows them, so that we can add fields later.
 */
export function openApiDocument(features: readonly EdgeFeature[], { strict = false } = {}): Json {
  const paths: Record<string, Record<string, Json>> = {}
  for (const { name, routes = {} } of features) {
    for (const [methodAndPath, route] of Object.entries(routes)) {
      const [method = '', pattern = ''] = methodAndPath.split(' ')
      const path = pattern.replace(/:(\w+)/g, '{$1}')
      paths[path] = {
        ...paths[path],
        [method.toLowerCase()]: describeOperation(methodAndPath, name, route),
      }
    }
  }

  const publishedPaths = strict ? paths : mapObjects(paths, allowExtraFields)
  const { pathsWithReferences, schemas } = extractTitledSchemas(publishedPaths)
  const responses = strict ? {} : extractRefusals(pathsWithReferences as Paths)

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
    paths: pathsWithReferences,
    components: { schemas, responses, securitySchemes: SECURITY },
  }
}

/** Returns the text of openapi.txt: compact JSON, with a line for each operation and schema. */
export function formatOpenApi(features: readonly EdgeFeature[]): string {
  const text = JSON.stringify(openApiDocument(features))
  return `${text.replace(/"(?:\/[^"]*|[A-Z]\w+)":\{"(?:get|put|post|delete|type|description)":/g, '\n$&')}\n`
}

/** Copies a JSON value, and passes each object in it through `transform`, innermost first. */
function mapObjects(value: unknown, transform: (object: Json) => Json): unknown {
  if (Array.isArray(value)) {
    return value.map((item) => mapObjects(item, transform))
  }

  if (value === null || typeof value !== 'object') {
    return value
  }

  const fields = Object.entries(value)
    .filter(([, field]) => field !== undefined)
    .map(([name, field]) => [name, mapObjects(field, transform)])
  return transform(Object.fromEntries(fields))
}

function allowExtraFields(schema: Json): Json {
  const { additionalProperties, ...withoutRestriction } = schema
  return additionalProperties === false ? withoutRestriction : schema
}

/** Collects the schemas that have a title, and leaves a reference in the place of each. */
function extractTitledSchemas(paths: unknown) {
  const schemas: Record<string, Json> = {}

  const pathsWithReferences = mapObjects(paths, (object) => {
    const { title, ...schema } = object
    if (typeof title !== 'string') {
      return object
    }

    schemas[title] ??= schema
    return { $ref: `#/components/schemas/${title}` }
  })

  return { pathsWithReferences, schemas }
}

type Paths = Record<string, Record<string, { readonly responses: Record<string, Json> }>>

/**
 * Collects the distinct error responses, and leaves a reference in the place of each. Most routes
 * have the same ones, which would otherwise make up most of the document.
 */
function extractRefusals(paths: Paths): Json {
  const refusals: Record<string, Json> = {}
  const namesByText = new Map<string, string>()

  for (const { responses } of Object.values(paths).flatMap((path) => Object.values(path))) {
    for (const [status, response] of Object.entries(responses)) {
      if (Number(status) >= 400) {
        const text = JSON.stringify(response)
        const name = namesByText.get(text) ?? `E${namesByText.size + 1}`
        namesByText.set(text, name)

        refusals[name] = response
        responses[status] = { $ref: `#/components/responses/${name}` }
      }
    }
  }

  return refusals
}

function describeOperation(methodAndPath: string, tag: string, route: Route): Json {
  const {
    summary,
    description,
    access,
    path: pathParameters = {},
    query = {},
    headers = {},
    body,
    responses,
    errors = {},
  } = route

  const { security, errors: accessErrors } = describeAccess(access)
  const parameters = [
    ...Object.entries(pathParameters).map(([name, schema]) =>
      describeParameter(name, schema, 'path'),
    ),
    ...Object.entries(query).map(([name, schema]) => describeParameter(name, schema, 'query')),
    ...Object.entries(headers).map(([name, schema]) => describeParameter(name, schema, 'header')),
  ]

  const takesNames = 'network' in query || route.path !== undefined
  const codes = [errors, COMMON_ERRORS, takesNames ? NAME_ERRORS : {}, accessErrors]

  return {
    operationId: operationId(methodAndPath),
    tags: [tag],
    summary,
    ...(description !== undefined && { description }),
    security,
    ...(parameters.length > 0 && { parameters }),
    ...(body !== undefined && {
      requestBody: {
        description: body.description,
        required: true,
        content: describeContent(body),
      },
    }),
    responses: describeResponses(responses, codes),
  }
}

function describeAccess(access: Route['access']): {
  security: readonly Json[]
  errors: ErrorCodes
} {
  switch (access) {
    case 'public':
      return { security: [], errors: {} }
    case 'server':
      return { security: [{ server: [] }], errors: SERVER_AUTH_ERRORS }
    case 'admin':
    case 'viewer':
    case 'viewerIfClosed':
      return { security: [{ admin: [] }], errors: ADMIN_ERRORS }
  }

  // Third-party clients, such as PeerJS, have no pass, and send any token in the query.
  const isForThirdParties = 'roomToAuthorize' in access
  if (isForThirdParties) {
    return { security: [], errors: THIRD_PARTY_ERRORS }
  }

  // The route is for Waypost's peers. An empty requirement means that their pass is optional.
  const security = access.anonymous ? [{ pass: [] }, {}] : [{ pass: [] }]
  return { security, errors: PASS_ERRORS }
}

/** Returns `getRoomsRoom` for `GET /v1/rooms/:room`. */
function operationId(methodAndPath: string): string {
  const [method = '', ...words] = methodAndPath.replace('/v1', '').match(/[A-Za-z]+/g) ?? []
  const capitalized = words.map((word) => word.charAt(0).toUpperCase() + word.slice(1))

  return method.toLowerCase() + capitalized.join('')
}

/** Converts a schema to JSON Schema, in which an object has only the fields that it declares. */
export function describeSchema(schema: v.GenericSchema): Json {
  const { $schema: _, ...converted } = toJsonSchema(schema, {
    target: 'draft-2020-12',
    typeMode: 'output',
    // JSON Schema cannot express transformations, or the flags of a pattern. A test checks that the
    // result allows the same requests as the schema.
    errorMode: 'ignore',
    overrideSchema: ({ valibotSchema, jsonSchema }) =>
      valibotSchema.type === 'object' ? { ...jsonSchema, additionalProperties: false } : undefined,
  })

  return converted
}

function describeParameter(name: string, declared: v.GenericSchema, location: string): Json {
  const { description, ...schema } = describeSchema(declared)
  const { success: isOptional, output: fallback } = v.safeParse(declared, undefined)
  const parameter = { name, in: location, description }

  return isOptional
    ? { ...parameter, schema: { ...schema, default: fallback } }
    : { ...parameter, schema, required: true }
}

function describeContent({ content = {} }: s.Body): Json {
  return Object.fromEntries(
    Object.entries(content).map(([type, schema]) => [
      type,
      { schema: schema && describeSchema(schema) },
    ]),
  )
}

function describeResponses(successes: Route['responses'], errors: readonly ErrorCodes[]): Json {
  const responses: Record<string, Json> = {}
  for (const [status, success] of Object.entries(successes)) {
    responses[status] = describeResponse(success)
  }

  // Several checks can share a status, so their codes are merged into one response.
  const entries = errors.flatMap((codes) => Object.entries(codes))
  const entriesByStatus = Map.groupBy(entries, ([status]) => status)
  for (const [status, group] of entriesByStatus) {
    const merged = new Set(group.flatMap(([, codes]) => codes))
    responses[status] = describeResponse(errorBody([...merged].sort(), successes[Number(status)]))
  }

  return responses
}

/** A route may use the same status for a body of its own, as /health does with status 503. */
function errorBody(codes: readonly string[], ownBody: s.Body | undefined): s.Body {
  const withTheseCodes = v.looseObject({ error: v.looseObject({ code: v.picklist(codes) }) })
  const schema = v.intersect([ErrorBody, withTheseCodes])
  const description = codes.map((code) => `\`${code}\``).join(', ')

  const ownSchema = ownBody?.content?.[s.JSON_TYPE]
  if (ownBody === undefined || ownSchema === undefined) {
    return s.json(description, schema)
  }

  return s.json(`${ownBody.description}. Or ${description}`, v.union([ownSchema, schema]))
}

function describeResponse(body: s.Body): Json {
  const headers = Object.entries(body.headers ?? {}).map(([name, description]) => [
    name,
    { description, schema: { type: 'string' } },
  ])

  return {
    description: body.description,
    ...(headers.length > 0 && { headers: Object.fromEntries(headers) }),
    ...(body.content !== undefined && { content: describeContent(body) }),
  }
}
