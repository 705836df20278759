openapi: 3.1.0
info:
  title: dqlite-node JSON API
  version: '1'
  description: SQL over HTTP for scripts. See docs/reference/http-api.md for authentication and the other endpoints.
  license: { name: Apache-2.0, identifier: Apache-2.0 }
servers:
  - url: http://127.0.0.1:8081
security:
  - {}
  - token: []
paths:
  /{database}/query:
    parameters:
      - $ref: '#/components/parameters/database'
      - $ref: '#/components/parameters/key'
      - $ref: '#/components/parameters/reads'
      - $ref: '#/components/parameters/seen'
    post:
      operationId: query
      summary: Runs one statement and returns its rows
      requestBody:
        { required: true, content: { application/json: { schema: { $ref: '#/components/schemas/Statement' } } } }
      responses:
        '200':
          description: OK
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content: { application/json: { schema: { $ref: '#/components/schemas/Result' } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/read:
    parameters:
      - $ref: '#/components/parameters/database'
      - $ref: '#/components/parameters/reads'
      - $ref: '#/components/parameters/seen'
    post:
      operationId: read
      summary: Runs one read-only statement and returns its rows
      requestBody:
        { required: true, content: { application/json: { schema: { $ref: '#/components/schemas/Statement' } } } }
      responses:
        '200':
          description: OK
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content: { application/json: { schema: { $ref: '#/components/schemas/Result' } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/rows:
    parameters: [{ $ref: '#/components/parameters/database' }]
    post:
      operationId: rows
      summary: Runs one statement and streams its rows, one per line
      description: >-
        The first line lists the columns. The last line reports the changes or the error. Writes are rejected unless
        "changes" is true. See docs/reference/http-api.md for scripts and exports.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              allOf:
                - { $ref: '#/components/schemas/Statement' }
                - type: object
                  properties:
                    changes: { type: boolean, default: false }
                    script: { type: boolean, default: false, description: Run several statements as one transaction }
                    csv: { type: boolean, default: false, description: Export the result of a read }
                    requestId: { type: string, description: A request with a recent id is not run again }
      responses:
        '200': { description: OK, content: { application/x-ndjson: { schema: { type: string } } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/execute:
    parameters: [{ $ref: '#/components/parameters/database' }, { $ref: '#/components/parameters/key' }]
    post:
      operationId: execute
      summary: Runs a SQL script, committing each statement separately
      description: If a lock or a leader change stops the script after a statement has committed, the code is OUTCOME_UNKNOWN, with status 400 or 502
      requestBody:
        required: true
        content:
          application/json:
            schema:
              { type: object, required: [sql], properties: { sql: { type: string } }, additionalProperties: false }
      responses:
        '200':
          description: OK
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content: { application/json: { schema: { $ref: '#/components/schemas/Effect' } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/batch:
    parameters: [{ $ref: '#/components/parameters/database' }, { $ref: '#/components/parameters/key' }]
    post:
      operationId: batch
      summary: Runs statements in one transaction
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [statements]
              properties:
                statements:
                  type: array
                  items: { oneOf: [{ type: string }, { $ref: '#/components/schemas/Statement' }] }
      responses:
        '200':
          description: The transaction was committed
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content:
            application/json:
              schema:
                type: object
                required: [results]
                properties: { results: { type: array, items: { $ref: '#/components/schemas/Result' } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/changes:
    parameters: [{ $ref: '#/components/parameters/database' }]
    get:
      operationId: changes
      summary: Streams the rows that each commit changes, as server-sent events
      description: >-
        The ID of a message is its position. Its data has "position", "reset", "partial", "merged", "schema" and
        "changes". An event of the type "failure" ends the stream. See docs/guides/changes.md.
      parameters:
        - name: tables
          in: query
          description: Table names, separated by commas. By default, all of the application's tables
          schema: { type: string }
        - name: after
          in: query
          description: The position of the last processed event, or a read token. By default the feed starts now
          schema: { type: string }
        - name: initial
          in: query
          description: Delivers all current rows first, unless the feed resumes at a position
          schema: { type: boolean }
        - name: Last-Event-ID
          in: header
          description: Takes precedence over "after"
          schema: { type: string }
      responses:
        '200': { description: The events, content: { text/event-stream: {} } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/file:
    parameters: [{ $ref: '#/components/parameters/database' }]
    get:
      operationId: download
      summary: Downloads the database as a SQLite file
      responses:
        '200': { description: The file, content: { application/vnd.sqlite3: {} } }
        default: { $ref: '#/components/responses/Error' }
    put:
      operationId: upload
      summary: Uploads a SQLite file, which becomes visible after it passes an integrity check
      parameters:
        - name: replace
          in: query
          allowEmptyValue: true
          description: Replaces the contents of the database. Without this parameter, the database must be empty
          schema: { type: boolean }
      requestBody: { required: true, content: { application/vnd.sqlite3: {} } }
      responses:
        '201':
          description: The upload was committed. The body contains a warning if rows may be missing
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content: { text/plain: {} }
        default: { $ref: '#/components/responses/Error' }
  /{database}/past:
    parameters: [{ $ref: '#/components/parameters/database' }]
    post:
      operationId: past
      summary: Reads the history of a database from the archive, runs a historical query, or reverts changes
      description: >-
        The response has progress lines. The last line has the "result" or an "error". The operations "history", "rows"
        and "undo" require the owner permission. See docs/operations/undo.md.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              properties:
                do: { type: string, enum: [history, rows, changes, compare, undo] }
                sql: { type: string, description: A query to run at the restore point. Replaces "do" }
                at: { type: [string, integer], description: 'The restore point for "sql", "compare" and "undo"' }
                entry:
                  type: integer
                  description: The log entry for "rows". With "compare" and "undo" it replaces "at" and reverts this entry
                tables: { type: array, items: { type: string } }
                before:
                  { type: integer, description: 'history: list only older entries. Pass "next" of the previous page' }
                since: { type: [string, integer], description: 'history: the oldest time or entry to list' }
                minRows:
                  { type: integer, description: 'history: list only entries that changed this many rows or more' }
                offset: { type: integer, default: 0, description: 'rows: pass "next" of the previous page' }
                limit: { type: integer, description: 'history: 30 by default, at most 500. rows: 100, at most 1000' }
                csv: { type: boolean, default: false, description: 'sql: export the whole result' }
                confirmed:
                  type: array
                  items: { type: object }
                  description: 'undo: the unchanged "tables" of a preview. The undo fails if those rows have changed'
                digests:
                  { type: boolean, default: true, description: 'compare: false is faster, but cannot be confirmed' }
                console:
                  { type: boolean, default: false, description: Name options in messages as the web console does }
                missing: { type: boolean, default: false }
                merge: { type: boolean, default: false }
                trustKeys: { type: boolean, default: false }
                force: { type: boolean, default: false }
                allOrNothing:
                  type: boolean
                  description: Change nothing if a row would be skipped. The default is true with "entry" and without "force"
      responses:
        '200': { description: OK, content: { application/x-ndjson: { schema: { type: string } } } }
        default: { $ref: '#/components/responses/Error' }
components:
  securitySchemes:
    token: { type: http, scheme: bearer }
  parameters:
    database:
      { name: database, in: path, required: true, description: Created by the first write, schema: { type: string } }
    key:
      name: Idempotency-Key
      in: header
      description: >-
        Makes a write safe to retry. A retry returns the stored response without running anything. Reusing the key with a
        different endpoint, SQL or arguments fails with status 422 and the code IDEMPOTENCY_KEY_REUSED
      schema: { type: string }
    reads:
      name: dqlite-reads
      in: header
      description: With `local`, the node answers a SELECT from its own replica, which can be stale
      schema: { type: string, enum: [leader, local], default: leader }
    seen:
      name: dqlite-seen
      in: header
      description: A read token. The read sees every write made before the token was issued
      schema: { type: string }
  headers:
    seen: { description: A read token that covers all earlier writes, schema: { type: string } }
  responses:
    Error:
      description: An error. With status 421 to 504 the request had no effect, unless the code is OUTCOME_UNKNOWN
      content:
        application/json:
          schema:
            type: object
            required: [message, code]
            properties:
              message: { type: string }
              code: { type: string, examples: [SQLITE_CONSTRAINT, OUTCOME_UNKNOWN, NO_LEADER] }
  schemas:
    Statement:
      type: object
      required: [sql]
      properties:
        sql: { type: string }
        args:
          description: Positional or named parameters
          oneOf:
            - { type: array, items: { $ref: '#/components/schemas/Argument' } }
            - { type: object, additionalProperties: { $ref: '#/components/schemas/Argument' } }
    Argument:
      oneOf:
        - { type: [string, number, boolean, 'null'] }
        - { $ref: '#/components/schemas/Integer' }
        - { $ref: '#/components/schemas/Blob' }
        - { type: object, required: [real], properties: { real: { type: number } } }
    Value:
      oneOf:
        - { type: [string, number, 'null'] }
        - { $ref: '#/components/schemas/Integer' }
        - { $ref: '#/components/schemas/Blob' }
    Integer:
      description: An integer beyond 2^53
      type: object
      required: [integer]
      properties: { integer: { type: string, pattern: '^-?[0-9]+$' } }
    Blob:
      type: object
      required: [base64]
      properties: { base64: { type: string, contentEncoding: base64 } }
    Effect:
      type: object
      required: [rowsAffected, lastInsertId]
      properties:
        rowsAffected: { type: integer }
        lastInsertId: { type: string, description: The rowid of the last inserted row }
    Result:
      allOf:
        - { $ref: '#/components/schemas/Effect' }
        - type: object
          description: These properties are omitted if the statement returns no columns
          properties:
            columns: { type: array, items: { type: string } }
            types: { type: array, description: Declared types, items: { type: [string, 'null'] } }
            rows: { type: array, items: { type: array, items: { $ref: '#/components/schemas/Value' } } }
