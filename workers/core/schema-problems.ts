// Checks a value against a JSON Schema, and describes the first mismatch in words that a refusal
// can quote. It supports only the keywords that the edge's routes need.

import type { Schema } from './schema.ts'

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
export function findProblem(schema: Schema, value: unknown, name: string): string | undefined {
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
