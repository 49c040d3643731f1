// Lists the health routes, and then all of the edge's routes by feature. A route opens to show its
// parameters, body and responses.

import { useState } from 'hono/jsx/dom'
import { withCodeSpans } from '../ui/panel.tsx'

interface Route extends Operation {
  readonly method: string
  readonly path: string
}

const EDGE_URL = new URL('.', location.href).href
const HEALTH_PATHS = ['/health', '/network/health']

export function Reference({ api }: { api: Api }) {
  const routes = Object.entries(api.paths).flatMap(([path, operations]) =>
    Object.entries(operations).map(([method, operation]) => ({ ...operation, method, path })),
  )
  const features = [...new Set(routes.flatMap(({ tags }) => tags))]

  return (
    <>
      <Health routes={routes.filter(({ path }) => HEALTH_PATHS.includes(path))} api={api} />

      <h3>All routes</h3>
      <Prose text={api.info.description} />
      <p>
        Waypost’s client calls most of these for you. Paths are relative to <code>{EDGE_URL}</code>.
        Routes with one of these labels take a bearer token.
      </p>
      <dl>
        {Object.entries(api.components.securitySchemes).map(([name, { description }]) => (
          <div key={name}>
            <dt>{name}</dt>
            <dd>
              <Prose text={description} />
            </dd>
          </div>
        ))}
      </dl>

      <nav aria-label="Features">
        {features.map((feature) => (
          <a key={feature} href={`#${feature}`}>
            {feature}
          </a>
        ))}
      </nav>

      {features.map((feature) => (
        <section key={feature} id={feature}>
          <h3>{feature}</h3>
          {routes
            .filter(({ tags }) => tags.includes(feature))
            .map((route) => (
              <RouteDetails key={route.method + route.path} route={route} api={api} />
            ))}
        </section>
      ))}
    </>
  )
}

/** The routes that a person is most likely to call, with a request to try. */
function Health({ routes, api }: { routes: readonly Route[]; api: Api }) {
  const [answer, setAnswer] = useState('')

  const checkHealth = async () => {
    setAnswer('Waiting for the edge…')
    setAnswer(await fetch('health').then(describeResponse).catch(String))
  }

  return (
    <section id="health">
      <h3>Is the edge healthy?</h3>
      <p>This request needs no token, so a monitoring service can make it too.</p>
      <pre>curl {EDGE_URL}health</pre>
      <p>
        <button type="button" class="primary" onClick={checkHealth}>
          Try it
        </button>
      </p>
      <div role="status">{answer && <pre>{answer}</pre>}</div>
      {routes.map((route) => (
        <RouteDetails key={route.path} route={route} api={api} />
      ))}
    </section>
  )
}

async function describeResponse(response: Response): Promise<string> {
  return `HTTP ${response.status}\n${JSON.stringify(await response.json(), undefined, 2)}`
}

function RouteDetails({ route, api }: { route: Route; api: Api }) {
  const credentials = route.security.map((choice) => Object.keys(choice).join() || 'none')
  const hasInput = route.parameters !== undefined || route.requestBody !== undefined

  return (
    <details>
      <summary>
        <b data-method={route.method}>{route.method.toUpperCase()}</b> <code>{route.path}</code>{' '}
        <small>{credentials.join(' or ')}</small> <span>{route.summary}</span>
      </summary>
      <Prose text={route.description} />

      {hasInput && <h4>Request</h4>}
      <dl>
        {route.parameters?.map((parameter) => (
          <div key={parameter.name}>
            <dt>{parameter.in}</dt>
            <dd>
              <code>
                {parameter.name}: {typeText(parameter.schema, api)}
              </code>
              <Prose text={parameter.description} />
            </dd>
          </div>
        ))}
        {route.requestBody && <BodyRow label="body" body={route.requestBody} api={api} />}
      </dl>

      <h4>Responses</h4>
      <dl>
        {Object.entries(route.responses).map(([status, response]) => {
          // The introduction shows the body that all errors have.
          const body = '$ref' in response ? { description: findRefusal(response, api) } : response
          return <BodyRow key={status} label={status} body={body} api={api} />
        })}
      </dl>
    </details>
  )
}

function findRefusal({ $ref }: Pointer, api: Api): string {
  return api.components.responses[$ref.replace('#/components/responses/', '')]?.description ?? ''
}

function BodyRow({ label, body, api }: { label: string; body: Body; api: Api }) {
  return (
    <div>
      <dt>{label}</dt>
      <dd>
        <Prose text={body.description} />
        {Object.entries(body.content ?? {}).map(([contentType, { schema }]) => (
          <pre key={contentType}>
            <small>{contentType}</small>
            {schema && typeText(schema, api)}
          </pre>
        ))}
      </dd>
    </div>
  )
}

function Prose({ text }: { text: string | undefined }) {
  return text === undefined ? null : <p>{withCodeSpans(text)}</p>
}

// ---- the parts of OpenAPI that the edge's document uses -----------------------------------------

type ByName<Value> = Readonly<Record<string, Value>>

interface Schema {
  readonly $ref?: string
  readonly type?: string
  readonly description?: string
  readonly const?: unknown
  readonly enum?: readonly unknown[]
  readonly anyOf?: readonly Schema[]
  readonly items?: Schema
  readonly properties?: ByName<Schema>
  readonly required?: readonly string[]
  readonly additionalProperties?: Schema
}

interface Body {
  readonly description: string
  readonly content?: ByName<{ readonly schema?: Schema }>
}

interface Pointer {
  readonly $ref: string
}

interface Parameter {
  readonly name: string
  readonly in: string
  readonly description?: string
  readonly schema: Schema
}

interface Operation {
  readonly tags: readonly string[]
  readonly summary: string
  readonly description?: string
  /** Alternative credentials. An empty one means that none is needed. */
  readonly security: readonly ByName<unknown>[]
  readonly parameters?: readonly Parameter[]
  readonly requestBody?: Body
  /** Errors are references. */
  readonly responses: ByName<Body | Pointer>
}

interface Api {
  readonly info: { readonly description: string }
  readonly paths: ByName<ByName<Operation>>
  readonly components: {
    readonly schemas: ByName<Schema>
    readonly responses: ByName<Body>
    readonly securitySchemes: ByName<{ readonly description: string }>
  }
}

/** Writes a schema in the style of a TypeScript type, with its descriptions as comments. */
function typeText(schema: Schema, api: Api): string {
  if (schema.$ref !== undefined) {
    const name = schema.$ref.replace('#/components/schemas/', '')
    return typeText(api.components.schemas[name] ?? {}, api)
  }

  const values = schema.const === undefined ? schema.enum : [schema.const]
  if (values !== undefined) {
    return values.map((value) => JSON.stringify(value)).join(' | ')
  }

  if (schema.anyOf !== undefined) {
    return schema.anyOf.map((choice) => typeText(choice, api)).join(' | ')
  }

  if (schema.items !== undefined) {
    return `Array<${typeText(schema.items, api)}>`
  }

  if (schema.properties !== undefined) {
    return objectText(schema, api)
  }

  if (schema.additionalProperties !== undefined) {
    return `Record<string, ${typeText(schema.additionalProperties, api)}>`
  }

  return schema.type ?? 'unknown'
}

function objectText({ properties = {}, required = [] }: Schema, api: Api): string {
  const fields = Object.entries(properties).map(([name, field]) => {
    const comment = field.description === undefined ? '' : `// ${field.description}\n`
    return `${comment}${name}${required.includes(name) ? '' : '?'}: ${typeText(field, api)}`
  })

  return `{\n${fields.join('\n').replace(/^/gm, '  ')}\n}`
}
