// Serves /openapi.json: the document that openapi.ts has generated for all features, without the
// routes of those that this Worker lacks.

/// <reference path="../../durable-objects/text-modules.d.ts" />

import * as v from 'valibot'
import type { Route } from '../core/feature.ts'
import { route } from '../core/route.ts'
import * as s from '../core/schema.ts'

const HEADERS = { 'Content-Type': 'application/json', 'Cache-Control': 'public, max-age=300' }

interface OpenApiDocument {
  /** A feature's name is the tag of its operations. */
  readonly tags: readonly { readonly name: string }[]
  readonly paths: Record<string, Record<string, { readonly tags: readonly [string] }>>
}

export function openApiRoute(featureNames: readonly string[]): Route {
  let text: string | undefined

  return route({
    summary: 'Get this OpenAPI document',
    access: 'public',
    responses: {
      200: s.json('OpenAPI 3.1', v.looseObject({ openapi: v.unknown(), paths: v.unknown() })),
    },
    async handler(c) {
      // Scripts load the routes in Node, which cannot import a text file.
      const { default: fullText } = await import('./openapi.txt')
      text ??= JSON.stringify(keepFeatures(JSON.parse(fullText), featureNames))
      return c.body(text, 200, HEADERS)
    },
  })
}

function keepFeatures(document: OpenApiDocument, names: readonly string[]): OpenApiDocument {
  const paths: OpenApiDocument['paths'] = {}
  for (const [path, operations] of Object.entries(document.paths)) {
    const kept = Object.entries(operations).filter(([, { tags }]) => names.includes(tags[0]))
    if (kept.length > 0) {
      paths[path] = Object.fromEntries(kept)
    }
  }

  return { ...document, tags: document.tags.filter(({ name }) => names.includes(name)), paths }
}
