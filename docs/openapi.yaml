openapi: 3.1.0
info:
  title: dqlite-node, plain JSON
  version: '1'
  description: SQL over HTTP for scripts. docs/reference/http-api.md says who may use it, and what else the endpoint answers.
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
          description: Done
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
      summary: Runs one statement that changes nothing, and returns its rows
      requestBody:
        { required: true, content: { application/json: { schema: { $ref: '#/components/schemas/Statement' } } } }
      responses:
        '200':
          description: Done
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content: { application/json: { schema: { $ref: '#/components/schemas/Result' } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/rows:
    parameters: [{ $ref: '#/components/parameters/database' }]
    post:
      operationId: rows
      summary: Runs one statement and streams its rows, one in each line
      description: >-
        The first line has the columns, and the last one what the statement has changed, or the error. The statement may
        change something only with "changes".
      requestBody:
        required: true
        content:
          application/json:
            schema:
              allOf:
                - { $ref: '#/components/schemas/Statement' }
                - { type: object, properties: { changes: { type: boolean, default: false } } }
      responses:
        '200': { description: Done, content: { application/x-ndjson: { schema: { type: string } } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/execute:
    parameters: [{ $ref: '#/components/parameters/database' }, { $ref: '#/components/parameters/key' }]
    post:
      operationId: execute
      summary: Runs all statements of a text, each for itself
      requestBody:
        required: true
        content:
          application/json:
            schema:
              { type: object, required: [sql], properties: { sql: { type: string } }, additionalProperties: false }
      responses:
        '200':
          description: Done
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
          description: The transaction is committed
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content:
            application/json:
              schema:
                type: object
                required: [results]
                properties: { results: { type: array, items: { $ref: '#/components/schemas/Result' } } }
        default: { $ref: '#/components/responses/Error' }
  /{database}/file:
    parameters: [{ $ref: '#/components/parameters/database' }]
    get:
      operationId: download
      summary: Returns the database as an SQLite file
      responses:
        '200': { description: The file, content: { application/vnd.sqlite3: {} } }
        default: { $ref: '#/components/responses/Error' }
    put:
      operationId: upload
      summary: Makes an SQLite file the content of a database, once all of it has arrived and was checked
      parameters:
        - name: replace
          in: query
          allowEmptyValue: true
          description: The file takes the place of all that the database has. Without it the database must be empty
          schema: { type: boolean }
      requestBody: { required: true, content: { application/vnd.sqlite3: {} } }
      responses:
        '201':
          description: The content is committed. The text says if rows may be missing
          headers: { dqlite-seen: { $ref: '#/components/headers/seen' } }
          content: { text/plain: {} }
        default: { $ref: '#/components/responses/Error' }
components:
  securitySchemes:
    token: { type: http, scheme: bearer }
  parameters:
    database:
      { name: database, in: path, required: true, description: Created at its first use, schema: { type: string } }
    key:
      name: Idempotency-Key
      in: header
      description: >-
        The first request with this key writes. A retry runs nothing and gets the first response. A request with a different
        endpoint, SQL or arguments gets status 422 with the code IDEMPOTENCY_KEY_REUSED
      schema: { type: string }
    reads:
      name: dqlite-reads
      in: header
      description: With `local` the node answers a SELECT from its own copy, which can be a little behind
      schema: { type: string, enum: [leader, local], default: leader }
    seen:
      name: dqlite-seen
      in: header
      description: A read token. The copy must have everything that was written before this token was issued
      schema: { type: string }
  headers:
    seen: { description: A read token for everything that was written before the answer, schema: { type: string } }
  responses:
    Error:
      description: What went wrong. 421 to 504 say that nothing was done, except for the code OUTCOME_UNKNOWN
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
          description: By position, or by name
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
        lastInsertId: { type: string, description: The rowid of the last row that was inserted }
    Result:
      allOf:
        - { $ref: '#/components/schemas/Effect' }
        - type: object
          description: A statement without columns has none of these
          properties:
            columns: { type: array, items: { type: string } }
            types: { type: array, description: Declared types, items: { type: [string, 'null'] } }
            rows: { type: array, items: { type: array, items: { $ref: '#/components/schemas/Value' } } }
