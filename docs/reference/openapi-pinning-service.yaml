# The source of pinning-service.md (`make reference`). tests/project/reference compares it with a running daemon.
openapi: 3.1.0
info:
  title: Pinning service API
  version: 0.9.0
  license: {name: MIT, identifier: MIT}
  description: |
    A daemon serves the [IPFS Pinning Service API](https://ipfs.github.io/pinning-services-api-spec), which
    `ipfs pin remote` uses, at `http://127.0.0.1:9097` unless `api.pinsvcapi` in its settings says otherwise.
    [openapi-pinning-service.yaml](openapi-pinning-service.yaml) describes the same for tools.

    - **Request IDs.** Each [name](../guide/names.md) of a pin is a request, whose ID is the CID, a dot and a hash of the name. A
      bare CID, which is IPFS Cluster's ID, stands for the only name of its pin.
    - **Passwords** work as in the [HTTP API](http-api.md), with the users of `api.pinsvcapi`.
    - **Errors** have the [statuses](errors.md#http-statuses) of the HTTP API, but the body [Failure](#failure) of the
      standard, which has no `outcome`. With the status 504, the change may have been made.
    - **Options.** Pins get the default replication factors. The time limit is the setting `operation_timeout`.
servers:
  - url: http://127.0.0.1:9097
security: [{}, {password: []}, {token: []}]
tags:
  - name: Pins
  - name: Access
paths:
  /pins:
    get:
      operationId: listPins
      tags: [Pins]
      summary: List pins, newest first
      description: For the next page, set `before` to the `created` of the last result.
      parameters:
        - name: cid
          in: query
          description: Only these CIDs, separated by commas. At most 10 are allowed.
          schema: {type: string}
        - name: name
          in: query
          description: Only pins with this name.
          schema: {type: string}
        - name: match
          in: query
          description: How `name` is compared. An `i` ignores the case.
          schema: {enum: [exact, iexact, partial, ipartial], default: exact}
        - name: status
          in: query
          description: Only these [statuses](#pinstatus), separated by commas.
          schema: {type: string, default: pinned}
        - name: before
          in: query
          description: Only pins that were created before this time.
          schema: {type: string, format: date-time}
        - name: after
          in: query
          description: Only pins that were created after this time.
          schema: {type: string, format: date-time}
        - name: meta
          in: query
          description: A JSON object. Only pins with all these entries in their metadata match.
          schema: {type: string}
        - name: limit
          in: query
          description: The most results, up to 1000.
          schema: {type: integer, minimum: 1, maximum: 1000, default: 10}
      responses:
        "200":
          description: The pins that match.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/PinResults"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    post:
      operationId: addPin
      tags: [Pins]
      summary: Add a pin
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Pin"}
      responses:
        "202": {$ref: "#/components/responses/Accepted"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "500":
          $ref: "#/components/responses/Error"
          description: Too few members can hold content.
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /pins/{requestid}:
    parameters:
      - {name: requestid, in: path, required: true, schema: {type: string}, description: The ID of the request.}
    get:
      operationId: getPin
      tags: [Pins]
      summary: Read a pin and its status
      responses:
        "200":
          description: The pin.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/PinStatus"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotFound"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    post:
      operationId: replacePin
      tags: [Pins]
      summary: Replace a pin
      description: >-
        The new pin gets the holders of the old one. This API hides the old pin at once, but the pinset keeps it until
        the new one is stored. Other names of the old pin stay.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/Pin"}
      responses:
        "202": {$ref: "#/components/responses/Accepted"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotFound"}
        "409":
          $ref: "#/components/responses/Error"
          description: One of the CIDs belongs to a sharded file, or the ID is a bare CID whose pin has [several names](../guide/names.md).
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
    delete:
      operationId: removePin
      tags: [Pins]
      summary: Remove a pin
      description: Only the request's name goes, and the pin with its last name. A bare CID whose pin has [several names](../guide/names.md) gets the status 409.
      responses:
        "202": {description: The removal is committed.}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotFound"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /token:
    post:
      operationId: getToken
      tags: [Access]
      summary: Exchange a password for a token
      parameters:
        - name: expire-in
          in: query
          description: The lifetime, such as `24h`; by default endless. A token yields none that lives longer.
          schema: {type: string}
      responses:
        "200":
          description: The token of the user who sent the request.
          headers:
            Cache-Control: {required: true, schema: {const: no-store}, description: No cache may keep the token.}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Token"}
        "400":
          $ref: "#/components/responses/Other"
          description: The lifetime is malformed, or the request has another parameter or a body.
        "401":
          $ref: "#/components/responses/Other"
          description: The password is wrong, or the API has no users.
        default: {$ref: "#/components/responses/Other"}
  /health:
    get:
      operationId: getHealth
      tags: [Access]
      summary: Check that the daemon answers
      description: It needs no password.
      security: []
      responses:
        "204": {description: The daemon runs.}
        default: {$ref: "#/components/responses/Other"}
components:
  securitySchemes:
    password: {type: http, scheme: basic}
    token: {type: http, scheme: bearer}
  headers:
    Retry-After:
      description: It is present if nothing was done, and the same request may succeed in a second.
      schema: {const: "1"}
    WWW-Authenticate:
      description: Asks for the password.
      schema: {type: string}
  responses:
    Accepted:
      description: The pin is committed. Its holders fetch the content afterwards.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/PinStatus"}
    Error:
      description: An error.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Failure"}
    Other:
      description: Another error, such as a wrong password.
      headers:
        WWW-Authenticate: {$ref: "#/components/headers/WWW-Authenticate"}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Failure"}
    BadRequest:
      description: A parameter or the body is malformed.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Failure"}
    NotFound:
      description: The CID is not pinned.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Failure"}
    Unavailable:
      description: There is no leader, or this peer is not in sync. Nothing was done.
      headers:
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Failure"}
    Unknown:
      description: The change may have been made.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Failure"}
  schemas:
    Pin:
      description: What a client asks the cluster to store. An answer leaves out empty fields.
      type: object
      required: [cid]
      properties:
        cid: {type: string}
        name: {type: string}
        origins: {type: array, items: {type: string}, description: Multiaddrs of IPFS peers that have the content.}
        meta: {type: object, additionalProperties: {type: string}, description: The metadata of the pin.}
    PinStatus:
      description: A pin and the state of its content.
      type: object
      required: [requestid, status, created, pin, delegates, info]
      properties:
        requestid: {type: string, description: The ID of this name of the pin.}
        status:
          enum: [queued, pinning, pinned, failed]
          description: >-
            It is `pinned` if `replication_factor_min` copies exist, or if one exists and no other is under way. It is
            `failed` if all holders have failed.
        created:
          type: string
          format: date-time
          description: >-
            The pin's date, or a millisecond after the previous pin's `created` if that is later. So no other pin on this
            peer has the same millisecond, and a later pin has a later time. Other peers may tell other times.
        pin: {$ref: "#/components/schemas/Pin"}
        delegates: {type: array, items: {type: string}, description: The addresses of the IPFS daemons of the holders.}
        info:
          type: object
          properties:
            status_details: {type: string, description: The errors of the members.}
    PinResults:
      description: One page of a list.
      type: object
      required: [count, results]
      properties:
        count: {type: integer, description: "The number of all pins that match, by their [cached status](status.md#lists-of-the-pinning-service)."}
        results: {type: array, items: {$ref: "#/components/schemas/PinStatus"}}
    Failure:
      description: The body of an error.
      type: object
      required: [error]
      properties:
        error:
          type: object
          required: [reason, details]
          properties:
            reason: {type: string, description: "The name of the HTTP status, such as `NOT_FOUND`."}
            details: {type: string, description: "What failed and why, for a person."}
    Token:
      description: "A token for the header `Authorization: Bearer TOKEN`."
      type: object
      required: [token]
      properties:
        token: {type: string, description: A JSON Web Token with the name of the user.}
        expire_at: {type: string, description: The time at which the token expires. Absent if it never does.}
