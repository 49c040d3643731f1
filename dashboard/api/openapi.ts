// The parts of OpenAPI that the edge's document uses, and how to describe its schemas to a reader.

type ByName<Value> = Readonly<Record<string, Value>>

export interface Schema {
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

export interface Body {
  readonly description: string
  readonly content?: ByName<{ readonly schema?: Schema }>
}

export interface Parameter {
  readonly name: string
  readonly in: string
  readonly description?: string
  readonly schema: Schema
}

export interface Operation {
  readonly tags: readonly string[]
  readonly summary: string
  readonly description?: string
  /** Alternative credentials. An empty one means that none is needed. */
  readonly security: readonly ByName<unknown>[]
  readonly parameters?: readonly Parameter[]
  readonly requestBody?: Body
  readonly responses: ByName<Body>
}

export interface Api {
  readonly info: { readonly description: string }
  readonly paths: ByName<ByName<Operation>>
  readonly components: {
    readonly schemas: ByName<Schema>
    readonly securitySchemes: ByName<{ readonly description: string }>
  }
}

/** Writes a schema in the style of a TypeScript type, with its descriptions as comments. */
export function typeText(schema: Schema, api: Api): string {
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
