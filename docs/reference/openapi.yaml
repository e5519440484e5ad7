# The source of http-api.md (`make reference`). tests/project/reference compares it with a running daemon.
openapi: 3.1.0
info:
  title: HTTP API
  version: 0.9.0
  license: {name: MIT, identifier: MIT}
  description: |
    A daemon serves this API at `http://127.0.0.1:9094` unless `api.restapi` in its settings says otherwise. The paths
    and objects are those of IPFS Cluster, so `ipfs-cluster-ctl` works with it. Routes that are marked "Python only" do
    not exist at a Go daemon, and neither do the parameters `timeout` and `consistency`.
    [openapi.yaml](openapi.yaml) describes the same for tools. The [pinning service](pinning-service.md) has a port of its own.

    ```sh
    curl -X POST 'http://127.0.0.1:9094/pins/bafkqaaa?name=empty&replication=1'
    curl 'http://127.0.0.1:9094/allocations?consistency=linearizable'
    ```

    - **Passwords.** If the API has users, send `Authorization: Basic ...`, `Bearer USER:PASSWORD` or `Bearer TOKEN`.
      Only `/health`, `/health/live` and `/health/ready` need no password. Each route needs a [role](../guide/access.md#roles).
    - **The right peer.** If the header `X-Raft-Peer` has the ID of another peer, the request gets status 421. With the peer's
      own ID, `GET /raft/peer` answers 204. A Go daemon ignores the header, and answers 404 there.
    - **Errors.** The body of an error is an [Error](#error), whose `outcome` tells whether anything was changed. The
      tables list the usual statuses of each route. [Errors](errors.md#http-statuses) lists all, such as 401 and 403.
    - **Lines.** A body of "lines" has one JSON object on each line, with the content type `application/json`. An error
      after the first line is in the trailer `X-Stream-Error`. In the OpenAPI file, `x-itemSchema` describes one line.
    - **Values.** A time is in RFC 3339, and `0001-01-01T00:00:00Z` means none. A duration is a text such as `500ms`
      or `1h30m`. Fields that end in `_s` are seconds.
    - **Paths.** Doubled slashes and a slash at the end are ignored, but `POST /pins/` and `DELETE /pins/` lack a CID
      and get 400. A path with `.` or `..` is redirected with 307, except below `/ipfs/`.
    - **Later versions** may add fields to objects, so a client must ignore those that it does not know.
servers:
  - url: http://127.0.0.1:9094
security: [{}, {password: []}, {token: []}]
tags:
  - name: Pins
  - name: Content
  - name: Members
  - name: Monitoring
  - name: Access
paths:
  /pins/{cid}:
    post:
      operationId: pin
      tags: [Pins]
      summary: Add a pin
      description: >-
        The answer comes when the pin is committed. Its holders fetch the content afterwards. An earlier pin of the
        CID [keeps its names](../guide/names.md), and gets the request's name as well.
      parameters: &pinParameters
        - {$ref: "#/components/parameters/cidOrPath"}
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/name"}
        - {$ref: "#/components/parameters/replication"}
        - {$ref: "#/components/parameters/replication-min"}
        - {$ref: "#/components/parameters/replication-max"}
        - {$ref: "#/components/parameters/mode"}
        - {$ref: "#/components/parameters/user-allocations"}
        - {$ref: "#/components/parameters/expire-at"}
        - {$ref: "#/components/parameters/expire-in"}
        - {$ref: "#/components/parameters/meta"}
        - {$ref: "#/components/parameters/origins"}
        - {$ref: "#/components/parameters/pin-update"}
        - {$ref: "#/components/parameters/shard-size"}
        - {$ref: "#/components/parameters/show-replaced"}
        - {$ref: "#/components/parameters/keep-names"}
        - {$ref: "#/components/parameters/keep-options"}
      responses:
        "200":
          description: The pin as it was committed. Of several names, it has only that of the request, with its date and expiry.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          $ref: "#/components/responses/Error"
          description: The CID in `pin-update` is not pinned.
        "409":
          $ref: "#/components/responses/Error"
          description: >-
            The CID is pinned recursively and the request is for a direct pin, or it belongs to a sharded file. Or the
            request [needs a name](../guide/names.md#requests-without-a-name), or the names would exceed 56 KiB.
        "500":
          $ref: "#/components/responses/Error"
          description: Too few members can hold content.
        "502":
          $ref: "#/components/responses/Error"
          description: The IPFS daemon cannot resolve the path.
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
    delete:
      operationId: unpin
      tags: [Pins]
      summary: Remove a pin
      description: The answer comes when the removal is committed. The holders remove the content afterwards.
      parameters:
        - {$ref: "#/components/parameters/cidOrPath"}
        - {$ref: "#/components/parameters/timeout"}
        - name: force
          in: query
          description: Also remove a pin with [several names](../guide/names.md), a [part of a sharded file](../guide/beside-go.md#sharded-files) that has no root, or a root whose parts cannot be read. This needs the role `admin`. Go ignores it.
          schema: {type: boolean, default: false}
      responses:
        "200":
          description: The pin that was removed.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          $ref: "#/components/responses/Error"
          description: The CID is not pinned.
        "409":
          $ref: "#/components/responses/Error"
          description: The pin has several names, or is a part of a sharded file. With `force`, a root uses the part, or its upload may still run.
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
    get:
      operationId: getPinStatus
      tags: [Content]
      summary: Ask the members what they do about a CID
      description: A CID that is not in the pinset has the status `unpinned`.
      parameters:
        - {$ref: "#/components/parameters/cid"}
        - {$ref: "#/components/parameters/local"}
        - {$ref: "#/components/parameters/size"}
      responses:
        "200": {$ref: "#/components/responses/PinStatus"}
        "400": {$ref: "#/components/responses/BadRequest"}
        default: {$ref: "#/components/responses/Other"}
  /allocations:
    get:
      operationId: listPins
      tags: [Pins]
      summary: List the pinset
      description: |
        If a Python daemon cannot finish the list, the last line is `error: ` and the reason, which is not JSON.
        `GET /raft/search` finds pins by name, metadata, holder and time.
      parameters:
        - name: filter
          in: query
          description: "Types of pins, separated by commas: `pin`, `meta-pin`, `clusterdag-pin`, `shard-pin` or `all`."
          schema: {type: string, default: all}
        - {$ref: "#/components/parameters/consistency"}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200":
          description: The pins.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
            X-Raft-Applied-Index: {$ref: "#/components/headers/X-Raft-Applied-Index"}
            X-Raft-Last-Contact: {$ref: "#/components/headers/X-Raft-Last-Contact"}
            X-Raft-Leader: {$ref: "#/components/headers/X-Raft-Leader"}
            X-Raft-Consistency: {$ref: "#/components/headers/X-Raft-Consistency"}
          content:
            application/json:
              x-itemSchema: {$ref: "#/components/schemas/Pin"}
        "204":
          description: No pin matches.
          headers:
            X-Raft-Applied-Index: {$ref: "#/components/headers/X-Raft-Applied-Index"}
            X-Raft-Last-Contact: {$ref: "#/components/headers/X-Raft-Last-Contact"}
            X-Raft-Leader: {$ref: "#/components/headers/X-Raft-Leader"}
            X-Raft-Consistency: {$ref: "#/components/headers/X-Raft-Consistency"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /allocations/{cid}:
    get:
      operationId: getPin
      tags: [Pins]
      summary: Read one pin
      parameters:
        - {$ref: "#/components/parameters/cid"}
        - {$ref: "#/components/parameters/consistency"}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200":
          description: The pin.
          headers:
            X-Raft-Applied-Index: {$ref: "#/components/headers/X-Raft-Applied-Index"}
            X-Raft-Last-Contact: {$ref: "#/components/headers/X-Raft-Last-Contact"}
            X-Raft-Leader: {$ref: "#/components/headers/X-Raft-Leader"}
            X-Raft-Consistency: {$ref: "#/components/headers/X-Raft-Consistency"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404":
          description: The CID is not pinned.
          headers:
            X-Raft-Applied-Index: {$ref: "#/components/headers/X-Raft-Applied-Index"}
            X-Raft-Last-Contact: {$ref: "#/components/headers/X-Raft-Last-Contact"}
            X-Raft-Leader: {$ref: "#/components/headers/X-Raft-Leader"}
            X-Raft-Consistency: {$ref: "#/components/headers/X-Raft-Consistency"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /raft/search:
    get:
      operationId: searchPins
      tags: [Pins]
      summary: Search the pinset
      description: |
        Python only. Returns a page of the pins that meet all conditions, the newest first. With `name-prefix` or `q`,
        the pins are in the order of their names. An unknown or repeated parameter is an error.
        With `name`, `name-prefix` or `q`, the pin's `timestamp` takes the place of `created` in `since`, in `before`,
        and in the order of up to 20 000 pins of one name. These three find a pin with [several names](../guide/names.md)
        by each of them, and show it with only that name, its date and its expiry.
        A peer that still builds its search indexes answers 503 with `Retry-After`, unless `q` is the CID of a pin.
      parameters:
        - name: name
          in: query
          description: "The whole name. An empty one finds the pins without a name."
          schema: {type: string}
        - name: name-prefix
          in: query
          description: "The start of the name."
          schema: {type: string}
        - name: ignore-case
          in: query
          description: "Applies to `name` and `name-prefix`."
          schema: {type: boolean, default: false}
        - name: q
          in: query
          description: "A pinned CID, or else the start of a name in any case. It excludes `name-prefix`."
          schema: {type: string}
        - name: meta-KEY
          in: query
          description: A parameter for each entry that the metadata must have, such as `meta-owner=ann`.
          style: form
          explode: true
          schema: {type: object, propertyNames: {pattern: ^meta-.}, additionalProperties: {type: string}}
        - name: holder
          in: query
          description: "The ID of a peer or the name of a member that is to hold the content."
          schema: {type: string}
        - name: since
          in: query
          description: "The earliest `created`: a time in RFC 3339, or a date, which means 0:00 UTC."
          schema: {type: string}
        - name: before
          in: query
          description: "`created` is earlier than this time or date."
          schema: {type: string}
        - name: filter
          in: query
          description: "Types of pins, as for `GET /allocations`."
          schema: {type: string, default: all}
        - name: limit
          in: query
          description: "The most hits on the page."
          schema: {type: integer, minimum: 1, maximum: 1000, default: 100}
        - name: cursor
          in: query
          description: "That of the previous page. It needs the same conditions and the same daemon."
          schema: {type: string}
        - {$ref: "#/components/parameters/consistency"}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200":
          description: One page.
          headers:
            X-Raft-Applied-Index: {$ref: "#/components/headers/X-Raft-Applied-Index"}
            X-Raft-Last-Contact: {$ref: "#/components/headers/X-Raft-Last-Contact"}
            X-Raft-Leader: {$ref: "#/components/headers/X-Raft-Leader"}
            X-Raft-Consistency: {$ref: "#/components/headers/X-Raft-Consistency"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/SearchPage"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "421":
          description: The cursor is from another peer.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /pins:
    post:
      operationId: pinMany
      tags: [Pins]
      summary: Add many pins
      description: |
        Python only. The options in the URL apply to each line that does not give its own, and `timeout` applies to
        each line. A CID that is pinned already keeps the options that neither its line nor the URL names. An error
        concerns only its own line.

        Read the response while you send the body, or send a few thousand lines at a time. The daemon reads no more
        lines while the client reads no results.
      parameters: &listParameters
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/name"}
        - {$ref: "#/components/parameters/replication"}
        - {$ref: "#/components/parameters/replication-min"}
        - {$ref: "#/components/parameters/replication-max"}
        - {$ref: "#/components/parameters/mode"}
        - {$ref: "#/components/parameters/user-allocations"}
        - {$ref: "#/components/parameters/expire-at"}
        - {$ref: "#/components/parameters/expire-in"}
        - {$ref: "#/components/parameters/meta"}
        - {$ref: "#/components/parameters/origins"}
        - {$ref: "#/components/parameters/pin-update"}
        - {$ref: "#/components/parameters/shard-size"}
        - {$ref: "#/components/parameters/keep-names"}
        - {$ref: "#/components/parameters/keep-options"}
        - name: keep-dates
          in: query
          description: >-
            A pinned CID keeps its `timestamp`, unless it gets a new mode, expiry or named holder. An absent one gets
            the `timestamp` of its line, if that is in the past and the line gives the mode.
          schema: {type: boolean, default: false}
      requestBody: {$ref: "#/components/requestBodies/PinLines"}
      responses:
        "200": {$ref: "#/components/responses/LineResults"}
        "204": {description: The body has no lines.}
        "400":
          $ref: "#/components/responses/Error"
          description: An option in the URL is malformed.
        default: {$ref: "#/components/responses/Other"}
    delete:
      operationId: unpinMany
      tags: [Pins]
      summary: Remove many pins
      description: Python only. It works like `POST /pins`, but only the `cid` of each line counts. A line with `only_name` removes only [that name](../guide/names.md#removing-a-name).
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      requestBody: {$ref: "#/components/requestBodies/PinLines"}
      responses:
        "200": {$ref: "#/components/responses/LineResults"}
        "204": {description: The body has no lines.}
        "400":
          $ref: "#/components/responses/Error"
          description: An option in the URL is malformed.
        default: {$ref: "#/components/responses/Other"}
    get:
      operationId: listPinStatuses
      tags: [Content]
      summary: Ask the members what they do about all pins
      description: >-
        Each member compares all its pins with its IPFS daemon, so a long list can take minutes to begin. With more than
        5000 pins, the filter `error` uses the latest comparison instead. See
        [Lists of statuses](status.md#lists-of-statuses).
      parameters:
        - name: cids
          in: query
          description: Only these CIDs, separated by commas. `filter` then has no effect.
          schema: {type: string}
        - name: filter
          in: query
          description: >-
            Only these [statuses](#peerstatus), separated by commas. `error` stands for all errors and
            `unexpectedly_unpinned`, and `queued` for both queues.
          schema: {type: string, default: all}
        - {$ref: "#/components/parameters/local"}
        - {$ref: "#/components/parameters/size"}
      responses:
        "200": {$ref: "#/components/responses/PinStatuses"}
        "204": {$ref: "#/components/responses/NoPinStatuses"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503":
          $ref: "#/components/responses/Unavailable"
          description: This peer has applied nothing since its start.
        default: {$ref: "#/components/responses/Other"}
  /raft/unchanged-pins:
    delete:
      operationId: unpinUnchanged
      tags: [Pins]
      summary: Remove many pins, each only if it is unchanged
      description: >-
        Python only. It works like `DELETE /pins`, but each line is a whole pin, as `GET /allocations` returns it. A
        pin that was written again since then stays, and its line gets the outcome `not-done`. So does a pin of a
        sharded file. A Go leader cannot check this, so a write in the same moment may then be lost.
        If the stored pin has [several names](../guide/names.md), only the line's name goes, and only that name must be
        unchanged. A search by name returns such lines. A line with several names is refused.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      requestBody:
        required: true
        description: A line has at most 64 KiB.
        content:
          application/json:
            x-itemSchema: {$ref: "#/components/schemas/Pin"}
      responses:
        "200": {$ref: "#/components/responses/LineResults"}
        "204": {description: The body has no lines.}
        "400":
          $ref: "#/components/responses/Error"
          description: An option in the URL is malformed.
        default: {$ref: "#/components/responses/Other"}
  /pins/{cid}/recover:
    post:
      operationId: recoverPin
      tags: [Content]
      summary: Make the members retry a CID that failed
      parameters:
        - {$ref: "#/components/parameters/cid"}
        - {$ref: "#/components/parameters/local"}
      responses:
        "200": {$ref: "#/components/responses/PinStatus"}
        "400": {$ref: "#/components/responses/BadRequest"}
        default: {$ref: "#/components/responses/Other"}
  /pins/recover:
    post:
      operationId: recoverPins
      tags: [Content]
      summary: Make the members retry all CIDs that failed
      parameters:
        - {$ref: "#/components/parameters/local"}
      responses:
        "200": {$ref: "#/components/responses/PinStatuses"}
        "204": {$ref: "#/components/responses/NoPinStatuses"}
        "503":
          $ref: "#/components/responses/Unavailable"
          description: This peer has applied nothing since its start.
        default: {$ref: "#/components/responses/Other"}
  /add:
    post:
      operationId: add
      tags: [Content]
      summary: Upload files and pin them
      description: >-
        Each file or folder that has no folder around it gets a recursive pin. No CID is sent before the whole upload
        has succeeded. [Uploads](../guide/files.md) says what success means. `timeout` applies to each commit.
      parameters: &addParameters
        - name: local
          in: query
          description: Prefer this peer as a holder, and leave it to the other holders to fetch the content.
          schema: {type: boolean, default: false}
        - name: no-pin
          in: query
          description: Only put the blocks on the members that would hold the pins.
          schema: {type: boolean, default: false}
        - name: wrap-with-directory
          in: query
          description: Put all files into a new folder.
          schema: {type: boolean, default: false}
        - name: chunker
          in: query
          description: How files are cut into blocks, as in Kubo.
          schema: {type: string, default: size-262144}
        - name: layout
          in: query
          description: The shape of the tree of blocks.
          schema: {enum: [balanced, trickle], default: balanced}
        - name: cid-version
          in: query
          description: The version of the CIDs.
          schema: {enum: [0, 1], default: 0}
        - name: raw-leaves
          in: query
          description: Store the data of files in raw blocks. It is true by default if `cid-version` is 1.
          schema: {type: boolean}
        - name: hash
          in: query
          description: The hash function.
          schema: {type: string, default: sha2-256}
        - name: nocopy
          in: query
          description: Kubo's option for its filestore.
          schema: {type: boolean, default: false}
        - name: progress
          in: query
          description: >-
            Also send lines with the bytes that were read. A failure after such a line is the last line, and the status
            stays 200.
          schema: {type: boolean, default: false}
        - name: stream-channels
          in: query
          description: If false, the answer is one array.
          schema: {type: boolean, default: true}
        - name: format
          in: query
          description: With `car`, the only part is a [CAR file](../guide/files.md#car-files), and its root is pinned.
          schema: {enum: [unixfs, car], default: unixfs}
        - name: shard
          in: query
          description: Sharding is refused.
          schema: {const: false}
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/name"}
        - {$ref: "#/components/parameters/replication"}
        - {$ref: "#/components/parameters/replication-min"}
        - {$ref: "#/components/parameters/replication-max"}
        - {$ref: "#/components/parameters/mode"}
        - {$ref: "#/components/parameters/user-allocations"}
        - {$ref: "#/components/parameters/expire-at"}
        - {$ref: "#/components/parameters/expire-in"}
        - {$ref: "#/components/parameters/meta"}
        - {$ref: "#/components/parameters/origins"}
        - {$ref: "#/components/parameters/pin-update"}
        - {$ref: "#/components/parameters/shard-size"}
        - {$ref: "#/components/parameters/show-replaced"}
        - {$ref: "#/components/parameters/show-pin"}
        - {$ref: "#/components/parameters/keep-names"}
        - {$ref: "#/components/parameters/keep-options"}
      requestBody:
        required: true
        description: >-
          Each part is a file, and its `filename` is its path. A part of the type `application/x-directory` is a
          folder. The options `mode` and `pin-update` are ignored.
        content:
          multipart/form-data:
            schema:
              type: object
              additionalProperties: {contentMediaType: application/octet-stream}
      responses:
        "200":
          description: An entry for each file and folder.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
            X-Chunked-Output: {$ref: "#/components/headers/X-Chunked-Output"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            application/json:
              x-itemSchema:
                oneOf:
                  - {$ref: "#/components/schemas/Added"}
                  - {$ref: "#/components/schemas/AddFailure"}
              schema: {type: array, items: {$ref: "#/components/schemas/Added"}}
        "400":
          $ref: "#/components/responses/Error"
          description: An option or the body is malformed, or the DAG of a CAR is incomplete.
        "408":
          $ref: "#/components/responses/Error"
          description: The body paused for 120 s, or took longer than `read_timeout`.
        "500":
          $ref: "#/components/responses/Error"
          description: Too few members can hold content.
        "502":
          $ref: "#/components/responses/Error"
          description: The IPFS daemon could not store the files, or too few holders took the blocks.
        "503":
          $ref: "#/components/responses/Unavailable"
          description: The IPFS daemon does not answer, or the pin cannot be committed now.
        "504":
          $ref: "#/components/responses/Error"
          description: Pins may be in the pinset, but their content is not known to be safe.
        default: {$ref: "#/components/responses/Other"}
  /raft/repair:
    post:
      operationId: repair
      tags: [Content]
      summary: Give holders to the pins that lack copies
      description: Python only. One request is one round over the pinset. Repeat it with `retry=false` until `is_done`.
      parameters:
        - {$ref: "#/components/parameters/retry"}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200": {$ref: "#/components/responses/Round"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    get:
      operationId: planRepair
      tags: [Content]
      summary: Count what a repair would change
      description: Python only. It changes nothing, so `retry` has no effect.
      parameters:
        - {$ref: "#/components/parameters/retry"}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200": {$ref: "#/components/responses/Round"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /raft/rebalance:
    post:
      operationId: rebalance
      tags: [Content]
      summary: Move copies until the members are evenly filled
      description: >-
        Python only. One request is one round. `checked` grows while unknown sizes are measured, and then `waiting`
        falls while copies move. The round ends early if the moves stall. Repeat it while pins are `waiting`.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      responses: &rebalanceResponses
        "200": {$ref: "#/components/responses/Round"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503":
          $ref: "#/components/responses/Unavailable"
          description: There is no leader, a holder is down, or another rebalance runs.
        default: {$ref: "#/components/responses/Other"}
    get:
      operationId: planRebalance
      tags: [Content]
      summary: Count what a rebalance would move
      description: Python only. It moves nothing.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      responses: *rebalanceResponses
  /raft/verify:
    post:
      operationId: verifyPins
      tags: [Content]
      summary: Have all holders verify and heal their copies
      description: >-
        Python only. It works in follower mode. A sharded file is verified by its parts. `timeout` limits only the wait
        for a current pinset.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      requestBody:
        description: Without a body, all pins are verified.
        content:
          application/json:
            schema: {$ref: "#/components/schemas/VerifyChoice"}
      responses:
        "200": {$ref: "#/components/responses/Verification"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    get:
      operationId: findDamage
      tags: [Content]
      summary: Have all holders verify their copies, without healing
      description: >-
        Python only. A holder records the damage that it finds, and heals it at its next retry of failed pins.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      requestBody:
        description: Without a body, all pins are verified.
        content:
          application/json:
            schema: {$ref: "#/components/schemas/VerifyChoice"}
      responses:
        "200": {$ref: "#/components/responses/Verification"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /raft/adopt/{cid}:
    post:
      operationId: adoptCopy
      tags: [Content]
      summary: Add a pin, and hand this peer's own copy over to the cluster
      description: >-
        Python only. An unpin then removes the [adopted copy](../guide/pins.md#adopted-copies). This peer is preferred
        as a holder of a new pin. `pin-update` is refused. After an unknown outcome, repeat the request.
      parameters:
        - {$ref: "#/components/parameters/cidOrPath"}
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/name"}
        - {$ref: "#/components/parameters/replication"}
        - {$ref: "#/components/parameters/replication-min"}
        - {$ref: "#/components/parameters/replication-max"}
        - {$ref: "#/components/parameters/mode"}
        - {$ref: "#/components/parameters/user-allocations"}
        - {$ref: "#/components/parameters/expire-at"}
        - {$ref: "#/components/parameters/expire-in"}
        - {$ref: "#/components/parameters/meta"}
        - {$ref: "#/components/parameters/origins"}
        - {$ref: "#/components/parameters/pin-update"}
        - {$ref: "#/components/parameters/shard-size"}
        - {$ref: "#/components/parameters/show-replaced"}
        - {$ref: "#/components/parameters/keep-names"}
        - {$ref: "#/components/parameters/keep-options"}
      responses:
        "200":
          description: The pin as it was committed.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "409":
          $ref: "#/components/responses/Error"
          description: This peer has no copy that fits the pin, or the CID is pinned in another way.
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /raft/keep-options/pins/{cid}:
    post:
      operationId: pinKeepingOptions
      tags: [Content]
      summary: Add a pin, and keep the stored options
      description: >-
        Python only. It works like `POST /pins/{cid}`. A CID that is pinned already
        [keeps the options](../guide/pins.md#the-options-of-a-pinned-cid) that the request does not name.
      parameters: *pinParameters
      responses:
        "200":
          description: The pin as it was committed.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        default: {$ref: "#/components/responses/Other"}
  /raft/keep-options/adopt/{cid}:
    post:
      operationId: adoptKeepingOptions
      tags: [Content]
      summary: Adopt a copy, and keep the stored options
      description: >-
        Python only. It works like `POST /raft/adopt/{cid}`. A CID that is pinned already
        [keeps the options](../guide/pins.md#the-options-of-a-pinned-cid) that the request does not name.
      parameters: *pinParameters
      responses:
        "200":
          description: The pin as it was committed.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        default: {$ref: "#/components/responses/Other"}
  /raft/add:
    post:
      operationId: addAtPythonPeer
      tags: [Content]
      summary: Upload files through a route that Go peers lack
      description: >-
        Python only. It works like `POST /add`. Use it for a CAR that relies on blocks which the peer has already, as
        [`add --skip-unchanged`](../guide/files.md#skipping-unchanged-files) does. If such a block is missing, a Go peer
        pins the CAR all the same, and reports success.
      parameters: *addParameters
      requestBody:
        required: true
        description: The files, as for `POST /add`.
        content:
          multipart/form-data:
            schema:
              type: object
              additionalProperties: {contentMediaType: application/octet-stream}
      responses:
        "200":
          description: An entry for each file and folder.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
            X-Chunked-Output: {$ref: "#/components/headers/X-Chunked-Output"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            application/json:
              x-itemSchema: {$ref: "#/components/schemas/Added"}
        default: {$ref: "#/components/responses/Other"}
  /raft/keep-options/add:
    post:
      operationId: addKeepingOptions
      tags: [Content]
      summary: Upload files, and keep the stored options
      description: >-
        Python only. It works like `POST /add`. A CID that is pinned already
        [keeps the options](../guide/pins.md#the-options-of-a-pinned-cid) that the request does not name.
      parameters: *addParameters
      requestBody:
        required: true
        description: The files, as for `POST /add`.
        content:
          multipart/form-data:
            schema:
              type: object
              additionalProperties: {contentMediaType: application/octet-stream}
      responses:
        "200":
          description: An entry for each file and folder.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
            X-Chunked-Output: {$ref: "#/components/headers/X-Chunked-Output"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            application/json:
              x-itemSchema: {$ref: "#/components/schemas/Added"}
        default: {$ref: "#/components/responses/Other"}
  /raft/keep-names/add:
    get:
      operationId: checkUploadRoute
      tags: [Content]
      summary: Ask whether uploads keep the stored names
      description: Python only. Clients ask this before an upload, because a pipe can be sent only once. A daemon of 0.8 answers with 405.
      responses:
        "204": {description: "No upload drops a name, lowers a factor or shortens an expiry."}
        default: {$ref: "#/components/responses/Other"}
    post:
      operationId: addKeepingNames
      tags: [Content]
      summary: Upload files, and keep the stored names
      description: >-
        Python only. It works like `POST /add`. Daemons of Go lack the routes below `/raft/keep-names`, and those of 0.8
        [keep the names of a pin](../guide/names.md) only there.
      parameters: *addParameters
      requestBody:
        required: true
        description: The files, as for `POST /add`.
        content:
          multipart/form-data:
            schema:
              type: object
              additionalProperties: {contentMediaType: application/octet-stream}
      responses:
        "200":
          description: An entry for each file and folder.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
            X-Chunked-Output: {$ref: "#/components/headers/X-Chunked-Output"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            application/json:
              x-itemSchema: {$ref: "#/components/schemas/Added"}
        default: {$ref: "#/components/responses/Other"}
  /raft/keep-names/pins/{cid}:
    post:
      operationId: pinKeepingNames
      tags: [Pins]
      summary: Add a pin, and keep the stored names
      description: >-
        Python only. It works like `POST /pins/{cid}`.
      parameters: *pinParameters
      responses:
        "200":
          description: The pin as it was committed.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        default: {$ref: "#/components/responses/Other"}
    delete:
      operationId: unpinName
      tags: [Pins]
      summary: Remove one name of a pin
      description: >-
        Python only. The pin goes with its last name. The status is 404 if the CID is not pinned, or lacks the name.
      parameters:
        - {$ref: "#/components/parameters/cidOrPath"}
        - {$ref: "#/components/parameters/timeout"}
        - name: name
          in: query
          required: true
          description: The whole name. It may be empty.
          schema: {type: string}
      responses:
        "200":
          description: The pin with only that name, and with its date and expiry. It has `other_names` if the content stays.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        default: {$ref: "#/components/responses/Other"}
  /raft/keep-names/pins:
    post:
      operationId: pinManyKeepingNames
      tags: [Pins]
      summary: Add many pins, and keep the stored names
      description: Python only. It works like `POST /pins`.
      parameters: *listParameters
      requestBody: {$ref: "#/components/requestBodies/PinLines"}
      responses:
        "200": {$ref: "#/components/responses/LineResults"}
        default: {$ref: "#/components/responses/Other"}
  /raft/keep-names/adopt/{cid}:
    post:
      operationId: adoptKeepingNames
      tags: [Content]
      summary: Adopt a copy, and keep the stored names
      description: >-
        Python only. It works like `POST /raft/adopt/{cid}`.
      parameters: *pinParameters
      responses:
        "200":
          description: The pin as it was committed.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Pin"}
        default: {$ref: "#/components/responses/Other"}
  /raft/leftovers:
    get:
      operationId: listLeftovers
      tags: [Content]
      summary: List the leftovers of this peer
      description: >-
        Python only. A [leftover](../guide/pins.md#leftovers) is content that this peer pinned for the cluster and keeps,
        although it is not in the pinset.
      requestBody:
        description: Without a body, all leftovers are listed.
        content:
          application/json:
            schema: {$ref: "#/components/schemas/LeftoverChoice"}
      responses:
        "200": {$ref: "#/components/responses/Leftovers"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "501":
          $ref: "#/components/responses/Error"
          description: This peer has a tracker of its own, which records no leftovers.
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    post:
      operationId: adoptLeftovers
      tags: [Content]
      summary: Add leftovers of this peer to the pinset
      description: Python only. This peer is preferred as a holder. Each pin has the mode of its leftover.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
        - {$ref: "#/components/parameters/name"}
        - {$ref: "#/components/parameters/replication"}
        - {$ref: "#/components/parameters/replication-min"}
        - {$ref: "#/components/parameters/replication-max"}
        - {$ref: "#/components/parameters/mode"}
        - {$ref: "#/components/parameters/user-allocations"}
        - {$ref: "#/components/parameters/expire-at"}
        - {$ref: "#/components/parameters/expire-in"}
        - {$ref: "#/components/parameters/meta"}
        - {$ref: "#/components/parameters/origins"}
        - {$ref: "#/components/parameters/pin-update"}
        - {$ref: "#/components/parameters/shard-size"}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/LeftoverChoice"}
      responses:
        "200": {$ref: "#/components/responses/Leftovers"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "501":
          $ref: "#/components/responses/Error"
          description: This peer has a tracker of its own, which records no leftovers.
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    delete:
      operationId: removeLeftovers
      tags: [Content]
      summary: Unpin leftovers on the IPFS daemon of this peer
      description: Python only.
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/LeftoverChoice"}
      responses:
        "200": {$ref: "#/components/responses/Leftovers"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "501":
          $ref: "#/components/responses/Error"
          description: This peer has a tracker of its own, which records no leftovers.
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /ipfs/gc:
    post:
      operationId: collectGarbage
      tags: [Content]
      summary: Delete the blocks that are not pinned from the IPFS daemons
      description: >-
        Lost pins are restored first. A member that may have the only blocks of a pin refuses. The status is
        200 also if members refused or failed; their entries then have an error.
      parameters:
        - {$ref: "#/components/parameters/local"}
        - name: force
          in: query
          description: No member refuses.
          schema: {type: boolean, default: false}
      responses:
        "200":
          description: What each member deleted.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/GarbageCollection"}
        default: {$ref: "#/components/responses/Other"}
  /id:
    get:
      operationId: getSelf
      tags: [Members]
      summary: Describe this peer
      responses:
        "200":
          description: This peer.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Peer"}
        default: {$ref: "#/components/responses/Other"}
  /version:
    get:
      operationId: getVersion
      tags: [Members]
      summary: Tell the version of this peer
      responses:
        "200":
          description: The version.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Version"}
        default: {$ref: "#/components/responses/Other"}
  /peers:
    get:
      operationId: listPeers
      tags: [Members]
      summary: Ask each member to describe itself
      responses:
        "200":
          description: The members.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
          content:
            application/json:
              x-itemSchema: {$ref: "#/components/schemas/Peer"}
        default: {$ref: "#/components/responses/Other"}
    post:
      operationId: addPeer
      tags: [Members]
      summary: Add a member
      description: The new peer must run and belong to no cluster. The answer comes when it is a voter. A non-voter stays one.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      requestBody:
        required: true
        content:
          application/json:
            schema: {$ref: "#/components/schemas/NewPeer"}
      responses:
        "200":
          description: The new member.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Peer"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "409": {$ref: "#/components/responses/Conflict"}
        "502":
          $ref: "#/components/responses/Error"
          description: The peer does not answer, or has another ID.
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /peers/{peer}:
    delete:
      operationId: removePeer
      tags: [Members]
      summary: Remove a member
      description: >-
        The member need not run. Drain it first, because its content is moved only if `disable_repinning` is false.
        The answer is 409, and no pins are moved, if a majority of the remaining voters does not store a new entry.
      parameters:
        - {$ref: "#/components/parameters/peer"}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "204": {description: The removal is committed.}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotAMember"}
        "409": {$ref: "#/components/responses/Conflict"}
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /raft/drain/{peer}:
    parameters:
      - {$ref: "#/components/parameters/peer"}
    post:
      operationId: drain
      tags: [Members]
      summary: Move the content of a member to other members
      description: >-
        Python only. The member takes no new pins from now on. One request is one round over the pinset. Repeat it with
        `retry=false` until `is_done`. The member may then be removed.
      parameters:
        - {$ref: "#/components/parameters/retry"}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200": {$ref: "#/components/responses/Round"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotAMember"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    get:
      operationId: countSoleCopies
      tags: [Members]
      summary: Count the pins that no other member stores
      description: Python only. It changes nothing.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200":
          description: The counts so far, after each batch of pins. The last line has `is_complete`, or is a failure.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
          content:
            application/json:
              x-itemSchema:
                oneOf:
                  - {$ref: "#/components/schemas/DrainCount"}
                  - {$ref: "#/components/schemas/RoundFailure"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
    delete:
      operationId: cancelDrain
      tags: [Members]
      summary: Let a drained member take new pins again
      description: Python only. No content is moved back.
      responses:
        "204": {description: The member takes pins.}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotAMember"}
        "503":
          $ref: "#/components/responses/Unavailable"
          description: The member cannot be reached.
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /raft/voters/{peer}:
    parameters:
      - {$ref: "#/components/parameters/peer"}
    post:
      operationId: promotePeer
      tags: [Members]
      summary: Give a non-voter a vote
      description: Python only. The member gets its vote when it has caught up. Nothing changes if it is a voter.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "204": {description: The member is a voter.}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotAMember"}
        "409":
          $ref: "#/components/responses/Conflict"
          description: The member is down or has not caught up in time, or the leader is a Go peer.
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
    delete:
      operationId: demotePeer
      tags: [Members]
      summary: Take the vote from a member
      description: Python only. The member must run. A leader transfers its leadership first. Nothing changes for a non-voter.
      parameters:
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "204": {description: The member is a non-voter.}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotAMember"}
        "409":
          $ref: "#/components/responses/Conflict"
          description: The member or the leader may be a Go peer, or no majority of the other voters works.
        "503": {$ref: "#/components/responses/Unavailable"}
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /raft/leader/transfer:
    post:
      operationId: transferLeadership
      tags: [Members]
      summary: Make another member the leader
      description: Python only. Any member can be asked. Under a Go leader, ask the peer in `to`.
      parameters:
        - name: to
          in: query
          description: The peer ID of the new leader. By default it is the voter with the longest log.
          schema: {type: string}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200":
          description: The new leader.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Leader"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "409":
          $ref: "#/components/responses/Conflict"
          description: The leader is a Go peer, and the asked peer is not the one in `to`, or could not take the lead.
        "503":
          $ref: "#/components/responses/Unavailable"
          description: There is no leader, or the peer in `to` is no voter or did not become the leader.
        "504": {$ref: "#/components/responses/Unknown"}
        default: {$ref: "#/components/responses/Other"}
  /ipfs/{path}:
    get:
      operationId: readContent
      tags: [Pins]
      summary: Read content that lies below a root in the pinset
      description: >-
        Python only. `HEAD` works, too. Each block is checked against its hash. A failure after the first
        byte breaks the connection. A file and a raw block support one `Range`, and `If-Range`. Every form supports
        `If-None-Match`. A symbolic link is not followed, and its body is its target. Raw blocks and CARs
        follow the [Trustless Gateway specification](../guide/files.md#as-a-trustless-gateway). `Accept` can ask for
        them, too, with the parameters `version`, `order` and `dups`. The query wins over `Accept`.
        Reads wait for their turns. If memory or connections run short, the read that has paused longest is
        disconnected. A client that reads block by block must stay with one member.
      parameters:
        - {name: path, in: path, required: true, schema: {type: string}, description: "`CID` or `CID/a/b`. Names are percent-encoded bytes."}
        - name: format
          in: query
          description: "`json` describes the item, `raw` is its block, `car` is its DAG after the blocks of the path, and `tar` is its tree. By default, a file is sent as it is, and a folder as JSON."
          schema: {enum: [json, raw, car, tar]}
        - {name: dag-scope, in: query, schema: {enum: [block, entity, all], default: all}, description: "What a CAR has of the item. `entity` is a whole file, or a folder without the content of its entries."}
        - {name: entity-bytes, in: query, schema: {type: string}, description: "`FROM:TO`, the first and the last byte of a file that a CAR must prove. `*` is the end, and a negative number counts from there. It implies `dag-scope=entity`."}
        - {name: car-dups, in: query, schema: {enum: ["y", "n"]}, description: Whether a CAR repeats a block for each link to it.}
        - {name: car-order, in: query, schema: {enum: [dfs, unk]}, description: A CAR is depth first in both cases.}
        - {name: car-version, in: query, schema: {enum: ["1"]}, description: The version of the CAR format.}
        - {name: export, in: query, schema: {type: boolean, default: false}, description: "With `true`, a CAR lacks the blocks of the path, and has inline blocks."}
        - {name: entries, in: query, schema: {type: boolean, default: true}, description: "With `false`, the JSON of a folder lists no entries, which saves a read of each."}
        - {name: offset, in: query, schema: {type: integer, minimum: 0, default: 0}, description: "The JSON of a folder lacks this many of the first entries. The order is that of the DAG, which for a sharded folder is not that of the names."}
        - {name: limit, in: query, schema: {type: integer, minimum: 0}, description: "The most entries in the JSON of a folder. With `offset` or `limit`, `more` tells whether entries follow, and each subfolder has `stated_size`: the bytes of its blocks as its link states them, which nothing checks."}
        - {name: filename, in: query, schema: {type: string}, description: The name under which a browser saves the content.}
      responses:
        "200":
          description: >-
            The content. JSON has `cid`, `kind`, `size` (null for a folder) and `entries`. An entry has `name`,
            `cid`, `kind` and `size`, and a symbolic link has `target`. A byte of a name that is not UTF-8
            becomes a lone surrogate, from U+DC80 to U+DCFF.
          headers: &contentHeaders
            ETag: {schema: {type: string}, description: "The CID of the item, the format, and the choice of a CAR's blocks."}
            X-Ipfs-Path: {schema: {type: string}, description: "For `raw` and `car`, the requested path."}
            X-Ipfs-Roots: {schema: {type: string}, description: "For `raw` and `car`, the CID of each part of the path, if these take at most 4096 bytes."}
            Content-Location: {schema: {type: string}, description: "The URL with the options that `Accept` has chosen."}
            Vary: {schema: {type: string}, description: "`Accept`"}
            X-Ipfs-Kind: {schema: {type: string}, description: "`file`, `folder`, `symlink`, or `other` if the block is not UnixFS."}
            X-Ipfs-Stated-Size: {schema: {type: string}, description: "The bytes that the DAG claims to have. The tar archive of a large tree has this header instead of `Content-Length`."}
            Content-Disposition: {schema: {type: string}, description: "`attachment` with a name, except for JSON."}
            Accept-Ranges: {schema: {type: string}, description: "`bytes` for a file or a raw block, and `none` for a CAR."}
            Content-Range: {schema: {type: string}, description: The range that a response with the status 206 has.}
            X-Content-Type-Options: &nosniff {schema: {type: string}, description: "`nosniff`"}
            Content-Security-Policy: &sandbox {schema: {type: string}, description: "`sandbox`"}
            Cross-Origin-Resource-Policy: &sameOrigin {schema: {type: string}, description: "`same-origin`"}
            Cache-Control: &noCache {schema: {type: string}, description: "`private, no-cache`"}
          content:
            application/octet-stream: {}
            application/json: {}
            application/vnd.ipld.car: {}
            application/vnd.ipld.raw: {}
            application/x-tar: {}
        "206":
          description: A range of a file or of a raw block.
          headers: *contentHeaders
          content:
            application/vnd.ipld.raw: {}
            application/octet-stream: {}
        "304":
          description: The client has this content.
          headers: *contentHeaders
        "400":
          description: The path is malformed, or a parameter cannot be obeyed.
          headers: &contentErrorHeaders
            X-Content-Type-Options: *nosniff
            Content-Security-Policy: *sandbox
            Cross-Origin-Resource-Policy: *sameOrigin
            Cache-Control: *noCache
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "404":
          description: The CID is not in the pinset, or a name does not exist.
          headers:
            X-Content-Type-Options: *nosniff
            Content-Security-Policy: *sandbox
            Cross-Origin-Resource-Policy: *sameOrigin
            Cache-Control: *noCache
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "406":
          description: No media type in `Accept` can be served.
          headers: *contentErrorHeaders
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "412":
          description: "The request has `Cache-Control: only-if-cached`, and the cluster lacks the pin or the block."
          headers: *contentErrorHeaders
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "416":
          description: The range lies outside of the file.
          headers:
            Content-Range: {schema: {type: string}, description: The size of the file.}
            X-Content-Type-Options: *nosniff
            Content-Security-Policy: *sandbox
            Cross-Origin-Resource-Policy: *sameOrigin
            Cache-Control: *noCache
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "422":
          description: The DAG is malformed or too deep, expands without end, or is not UnixFS.
          headers:
            X-Content-Type-Options: *nosniff
            Content-Security-Policy: *sandbox
            Cross-Origin-Resource-Policy: *sameOrigin
            Cache-Control: *noCache
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "502":
          description: No holder has a good copy of a block.
          headers:
            X-Content-Type-Options: *nosniff
            Content-Security-Policy: *sandbox
            Cross-Origin-Resource-Policy: *sameOrigin
            Cache-Control: *noCache
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        "503":
          description: No holder answers, all connections for reads are busy, or the read has waited for 600 s.
          headers:
            Retry-After: {$ref: "#/components/headers/Retry-After"}
            X-Content-Type-Options: *nosniff
            Content-Security-Policy: *sandbox
            Cross-Origin-Resource-Policy: *sameOrigin
            Cache-Control: *noCache
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Error"}
        default: {$ref: "#/components/responses/Other"}
  /raft/snapshot:
    get:
      operationId: saveSnapshot
      tags: [Pins]
      summary: Download a backup of the pinset and the list of members
      description: Python only. `raft-node snapshot restore` reads the file.
      parameters:
        - name: consistency
          in: query
          description: A `local` snapshot may lack the latest writes, and needs no quorum.
          schema: {enum: [linearizable, local], default: linearizable}
        - {$ref: "#/components/parameters/timeout"}
      responses:
        "200":
          description: A tar archive of one folder with `meta.json` and `state.bin`.
          content:
            application/x-tar: {}
        "400": {$ref: "#/components/responses/BadRequest"}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /raft/check:
    get:
      operationId: comparePinsets
      tags: [Pins]
      summary: Compare the pinset of this peer with those of the other members
      description: Python only.
      responses:
        "200":
          description: A line for each other member, followed by one for each pin that differs there.
          headers:
            Trailer: {$ref: "#/components/headers/Trailer"}
          content:
            application/json:
              x-itemSchema:
                oneOf:
                  - {$ref: "#/components/schemas/Comparison"}
                  - {$ref: "#/components/schemas/Difference"}
        "204": {description: There is no other member.}
        "503": {$ref: "#/components/responses/Unavailable"}
        default: {$ref: "#/components/responses/Other"}
  /raft/overview:
    get:
      operationId: getOverview
      tags: [Monitoring]
      summary: Describe the whole cluster
      description: Python only. `raft-node status` and the web page show this answer.
      responses:
        "200":
          description: The overview. It needs no leader.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Overview"}
        default: {$ref: "#/components/responses/Other"}
  /raft/usage:
    get:
      operationId: getUsage
      tags: [Monitoring]
      summary: Tell what uses the space of each member
      description: Python only. `raft-node usage` and the web page show this answer.
      responses:
        "200":
          description: The usage. It needs no leader.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Usage"}
        default: {$ref: "#/components/responses/Other"}
  /raft/status:
    get:
      operationId: getRaftStatus
      tags: [Monitoring]
      summary: Describe the Raft server of this peer
      description: Python only.
      parameters:
        - name: digest
          in: query
          description: Also compute a digest of the pinset, which reads every pin.
          schema: {type: boolean, default: false}
      responses:
        "200":
          description: The status. It needs no leader.
          headers:
            X-Raft-Applied-Index: {$ref: "#/components/headers/X-Raft-Applied-Index"}
            X-Raft-Last-Contact: {$ref: "#/components/headers/X-Raft-Last-Contact"}
            X-Raft-Leader: {$ref: "#/components/headers/X-Raft-Leader"}
          content:
            application/json:
              schema: {$ref: "#/components/schemas/RaftStatus"}
        default: {$ref: "#/components/responses/Other"}
  /raft/watch:
    get:
      operationId: watch
      tags: [Monitoring]
      summary: Follow the pins, their status, the members and the leader
      description: |
        Python only. The answer consists of server-sent events, each with a name in `event` and JSON in `data`. The
        first two name the leader and the members. Then come the pins and removals that this peer applies, in the order
        of the log. After 10 s without an event, the daemon sends a comment.

        A peer that is not a member answers with 503, and ends its watches when it learns of its removal.

        A watch cannot be resumed. To keep a copy of the pinset, begin the watch first, and then read `/allocations`.
      responses:
        "200":
          description: The events, until the client closes the connection or the daemon stops.
          headers:
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
            X-Accel-Buffering: {$ref: "#/components/headers/X-Accel-Buffering"}
          content:
            text/event-stream:
              x-itemSchema:
                oneOf:
                  - {$ref: "#/components/schemas/PinAdded"}
                  - {$ref: "#/components/schemas/PinRemoved"}
                  - {$ref: "#/components/schemas/StatusChanged"}
                  - {$ref: "#/components/schemas/MembersChanged"}
                  - {$ref: "#/components/schemas/LeaderChanged"}
                  - {$ref: "#/components/schemas/EventsMissed"}
        "503":
          $ref: "#/components/responses/Unavailable"
          description: This peer has too many open watches, or is stopping.
        default: {$ref: "#/components/responses/Other"}
  /raft/history:
    get:
      operationId: getHistory
      tags: [Monitoring]
      summary: Tell the rate and the latencies of writes in the last minutes
      description: Python only. The web page draws its charts from this answer. A restart clears the samples.
      responses:
        "200":
          description: The samples of this peer.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/History"}
        default: {$ref: "#/components/responses/Other"}
  /health:
    get:
      operationId: getHealth
      tags: [Monitoring]
      summary: Check that the daemon answers
      security: []
      responses:
        "204": {description: The daemon runs.}
        default: {$ref: "#/components/responses/Other"}
  /health/live:
    get:
      operationId: getLiveness
      tags: [Monitoring]
      summary: Check that the daemon answers, for a liveness probe
      description: Python only.
      security: []
      responses:
        "204": {description: The daemon runs.}
        default: {$ref: "#/components/responses/Other"}
  /health/ready:
    get:
      operationId: getReadiness
      tags: [Monitoring]
      summary: Check that this peer can do the work of a member
      description: Python only.
      security: []
      parameters:
        - name: content
          in: query
          description: >-
            This peer must also be able to use its IPFS daemon, and must not be drained. A peer that has just joined
            with a list of founders must have fetched its pins.
          schema: {type: boolean, default: false}
      responses:
        "200":
          description: This peer is a member, knows a leader and has caught up.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Readiness"}
        "503":
          description: This peer is not ready.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/Readiness"}
        default: {$ref: "#/components/responses/Other"}
  /health/graph:
    get:
      operationId: getConnections
      tags: [Monitoring]
      summary: List the connections of the members and of their IPFS daemons
      responses:
        "200":
          description: The graph. A member that does not answer has no links.
          content:
            application/json:
              schema: {$ref: "#/components/schemas/ConnectionGraph"}
        default: {$ref: "#/components/responses/Other"}
  /health/alerts:
    get:
      operationId: listAlerts
      tags: [Monitoring]
      summary: List the metrics of members that expired
      responses:
        "200":
          description: The latest alerts, newest first. Each has `triggered_at`.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/Metric"}}
        default: {$ref: "#/components/responses/Other"}
  /health/bandwidth:
    get:
      operationId: getBandwidth
      tags: [Monitoring]
      summary: Answer like a Go daemon that does not count bytes
      responses:
        "200":
          description: A Python peer does not count the bytes of each protocol.
          content:
            application/json:
              schema: {type: "null"}
        default: {$ref: "#/components/responses/Other"}
  /monitor/metrics:
    get:
      operationId: listMetricNames
      tags: [Monitoring]
      summary: List the names of the metrics that members publish
      responses:
        "200":
          description: Names such as `ping` and `freespace`.
          content:
            application/json:
              schema: {type: array, items: {type: string}}
        default: {$ref: "#/components/responses/Other"}
  /monitor/metrics/{name}:
    get:
      operationId: listMetrics
      tags: [Monitoring]
      summary: List the latest metric of each member
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: The name of the metric.}
      responses:
        "200":
          description: The valid metrics. The list is empty for an unknown name.
          content:
            application/json:
              schema: {type: array, items: {$ref: "#/components/schemas/Metric"}}
        default: {$ref: "#/components/responses/Other"}
  /metrics:
    get:
      operationId: getPrometheusMetrics
      tags: [Monitoring]
      summary: Export the metrics of this peer for Prometheus
      description: Python only. [Monitoring](../guide/monitor.md) lists them.
      responses:
        "200": {$ref: "#/components/responses/Prometheus"}
        default: {$ref: "#/components/responses/Other"}
  /raft/metrics:
    get:
      operationId: getRaftMetrics
      tags: [Monitoring]
      summary: Export the same metrics as `/metrics`
      description: Python only.
      responses:
        "200": {$ref: "#/components/responses/Prometheus"}
        default: {$ref: "#/components/responses/Other"}
  /:
    get:
      operationId: getPage
      tags: [Monitoring]
      summary: Show the web page
      description: Python only.
      responses:
        "200":
          description: The page.
          headers:
            Content-Security-Policy: {$ref: "#/components/headers/Content-Security-Policy"}
            X-Content-Type-Options: {$ref: "#/components/headers/X-Content-Type-Options"}
            Referrer-Policy: {$ref: "#/components/headers/Referrer-Policy"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            text/html: {}
        default: {$ref: "#/components/responses/Other"}
  /page/{name}:
    get:
      operationId: getPageFile
      tags: [Monitoring]
      summary: Read a file of the web page
      description: Python only.
      parameters:
        - {name: name, in: path, required: true, schema: {type: string}, description: The name of the file.}
      responses:
        "200":
          description: The file.
          headers:
            Content-Security-Policy: {$ref: "#/components/headers/Content-Security-Policy"}
            X-Content-Type-Options: {$ref: "#/components/headers/X-Content-Type-Options"}
            Referrer-Policy: {$ref: "#/components/headers/Referrer-Policy"}
            Cache-Control: {$ref: "#/components/headers/Cache-Control"}
          content:
            text/html: {}
            text/css: {}
            text/javascript: {}
            image/svg+xml: {}
        "404":
          $ref: "#/components/responses/Error"
          description: The page has no such file.
        default: {$ref: "#/components/responses/Other"}
  /token:
    post:
      operationId: getToken
      tags: [Access]
      summary: Exchange a password for a token
      description: The token has its user's role. It is valid at every daemon that has this user with this password.
      parameters:
        - name: expire-in
          in: query
          description: The lifetime, such as `24h`; by default endless. A token yields none that lives longer. Go ignores this option, and refuses a token that was made with it.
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
components:
  securitySchemes:
    password: {type: http, scheme: basic}
    token: {type: http, scheme: bearer}
  parameters:
    cid: {name: cid, in: path, required: true, schema: {type: string}, description: A CID.}
    cidOrPath:
      name: cid
      in: path
      required: true
      description: A CID, or a path such as `ipfs/CID/a/b` or `ipns/NAME`, which the IPFS daemon of this peer resolves.
      schema: {type: string}
    peer: {name: peer, in: path, required: true, schema: {type: string}, description: The peer ID of the member.}
    timeout:
      name: timeout
      in: query
      description: The time limit, at most `10m`. By default it is the setting `operation_timeout`.
      schema: {type: string}
    size:
      name: size
      in: query
      description: Python only. Adds `size` and `kind` to the status of each CID that the request names.
      schema: {type: boolean, default: false}
    local:
      name: local
      in: query
      description: Only this peer is asked.
      schema: {type: boolean, default: false}
    retry:
      name: retry
      in: query
      description: Holders that lack content begin their fetches again.
      schema: {type: boolean, default: true}
    consistency:
      name: consistency
      in: query
      description: >-
        `local` reads the copy of this peer, and needs no quorum. `linearizable` includes every write that was
        acknowledged before. It fails with 503 if the leader is a Go peer. A peer that was removed answers 503
        unless the request has `consistency=local`.
      schema: {enum: [local, linearizable], default: local}
    name:
      name: name
      in: query
      x-group: Options of a pin
      description: The name of the pin, at most 255 bytes.
      schema: {type: string}
    replication:
      name: replication
      in: query
      x-group: Options of a pin
      description: Sets both replication factors, and overrides the next two options.
      schema: {type: integer}
    replication-min:
      name: replication-min
      in: query
      x-group: Options of a pin
      description: The fewest holders, or -1 for all members. By default it is the setting `replication_factor_min`, or the given maximum if the two conflict.
      schema: {type: integer}
    replication-max:
      name: replication-max
      in: query
      x-group: Options of a pin
      description: The most holders, or -1 for all members. By default it is the setting `replication_factor_max`, or the given minimum if the two conflict.
      schema: {type: integer}
    mode:
      name: mode
      in: query
      x-group: Options of a pin
      description: Pin all linked blocks, or only this one.
      schema: {enum: [recursive, direct], default: recursive}
    user-allocations:
      name: user-allocations
      in: query
      x-group: Options of a pin
      description: Peer IDs of members to prefer as holders, separated by commas. Other peers are refused.
      schema: {type: string}
    expire-at:
      name: expire-at
      in: query
      x-group: Options of a pin
      description: The pin is removed at this time. It overrides `expire-in`.
      schema: {type: string, format: date-time}
    expire-in:
      name: expire-in
      in: query
      x-group: Options of a pin
      description: The pin is removed after this duration, at least a second.
      schema: {type: string}
    meta:
      name: meta-KEY
      in: query
      x-group: Options of a pin
      description: A parameter for each entry of the metadata, such as `meta-owner=ann`. Keys and values have at most 8 KiB together.
      style: form
      explode: true
      schema: {type: object, propertyNames: {pattern: ^meta-.}, additionalProperties: {type: string}}
    origins:
      name: origins
      in: query
      x-group: Options of a pin
      description: Multiaddrs of IPFS peers that have the content, separated by commas.
      schema: {type: string}
    pin-update:
      name: pin-update
      in: query
      x-group: Options of a pin
      description: A pinned CID with similar content. The new pin gets its holders and options, and the old pin stays.
      schema: {type: string}
    keep-options:
      name: keep-options
      in: query
      description: Python only. A CID that is pinned already keeps the options that the request does not name. Go ignores it, so send it below `/raft/keep-names`, which Go lacks.
      schema: {type: boolean, default: false}
    keep-names:
      name: keep-names
      in: query
      description: Python only. A request without a name is a second job, and [no edit](../guide/names.md#requests-without-a-name). It is the default below `/raft/keep-names`.
      schema: {type: boolean}
    show-pin:
      name: show-pin
      in: query
      description: Python only. The line of each root has the field `pin`.
      schema: {type: boolean, default: false}
    show-replaced:
      name: show-replaced
      in: query
      description: Python only. If the CID was pinned before, the answer has the field `replaced`, and `other_names` if it has any.
      schema: {type: boolean, default: false}
    shard-size:
      name: shard-size
      in: query
      x-group: Options of a pin
      description: It is stored in the pin, and has no effect.
      schema: {type: integer}
  requestBodies:
    PinLines:
      required: true
      description: A line has at most 64 KiB.
      content:
        application/json:
          x-itemSchema: {$ref: "#/components/schemas/NewPin"}
  headers:
    Trailer:
      description: >-
        Announces the trailer `X-Stream-Error`. That trailer is empty after a whole answer, and has the message of an
        error that ended the lines early.
      schema: {const: X-Stream-Error}
    X-Raft-Applied-Index:
      description: The latest log entry that this peer has applied.
      required: true
      schema: {type: string, pattern: "^[0-9]+$"}
    X-Raft-Last-Contact:
      description: "Seconds since the latest message of a leader: 0 at the leader, or `never`."
      required: true
      schema: {type: string, pattern: "^(never|[0-9.]+)$"}
    X-Raft-Leader:
      description: The peer ID of the leader. It is empty if this peer knows none.
      required: true
      schema: {type: string}
    X-Raft-Consistency:
      description: The consistency of this read.
      required: true
      schema: {enum: [local, linearizable]}
    X-Raft-In-Sync:
      description: It is `false` if this peer answered from a pinset that may be old. Otherwise it is absent.
      schema: {const: "false"}
    Retry-After:
      description: It is present if nothing was done, and the same request may succeed in a second.
      schema: {const: "1"}
    WWW-Authenticate:
      description: Asks for the password.
      schema: {type: string}
    Allow:
      description: Methods of the path, with the status 405.
      schema: {type: string}
    X-Chunked-Output:
      description: Marks a streamed answer, as IPFS Cluster does.
      schema: {const: "1"}
    X-Accel-Buffering:
      description: Tells a proxy such as nginx to pass events on at once.
      required: true
      schema: {const: "no"}
    Cache-Control:
      description: The answer must not be taken from a cache unchecked.
      schema: {const: no-cache}
    Content-Security-Policy:
      description: The web page loads nothing from other sites, and cannot be embedded.
      required: true
      schema: {type: string}
    X-Content-Type-Options:
      description: The browser does not guess the type.
      required: true
      schema: {const: nosniff}
    Referrer-Policy:
      description: The browser tells no other site the address of the page.
      required: true
      schema: {const: no-referrer}
  responses:
    Error:
      description: An error.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    Other:
      description: Another error, such as a wrong password.
      headers:
        WWW-Authenticate: {$ref: "#/components/headers/WWW-Authenticate"}
        Allow: {$ref: "#/components/headers/Allow"}
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    BadRequest:
      description: A parameter or the body is malformed.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    NotAMember:
      description: The peer is not a member.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    Conflict:
      description: Another change of the members is under way, or the current members do not allow this one.
      headers:
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    Unavailable:
      description: There is no leader, or this peer cannot do it now. Nothing was done.
      headers:
        Retry-After: {$ref: "#/components/headers/Retry-After"}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    Unknown:
      description: The change may have been made.
      content:
        application/json:
          schema: {$ref: "#/components/schemas/Error"}
    PinStatus:
      description: The status on each member.
      headers:
        X-Raft-In-Sync: {$ref: "#/components/headers/X-Raft-In-Sync"}
      content:
        application/json:
          schema: {$ref: "#/components/schemas/PinStatus"}
    PinStatuses:
      description: The status of each CID. If a Python daemon cannot finish the list, the last line is `error:` and the reason.
      headers:
        Trailer: {$ref: "#/components/headers/Trailer"}
        X-Raft-In-Sync: {$ref: "#/components/headers/X-Raft-In-Sync"}
      content:
        application/json:
          x-itemSchema: {$ref: "#/components/schemas/PinStatus"}
    NoPinStatuses:
      description: There is no such CID.
      headers:
        X-Raft-In-Sync: {$ref: "#/components/headers/X-Raft-In-Sync"}
    LineResults:
      description: A result for each line that is not empty, in the same order.
      headers:
        Trailer: {$ref: "#/components/headers/Trailer"}
      content:
        application/json:
          x-itemSchema: {$ref: "#/components/schemas/LineResult"}
    Round:
      description: The counts so far, after each batch of pins. The last line has `is_complete`, or is a failure.
      headers:
        Trailer: {$ref: "#/components/headers/Trailer"}
      content:
        application/json:
          x-itemSchema:
            oneOf:
              - {$ref: "#/components/schemas/Progress"}
              - {$ref: "#/components/schemas/RoundFailure"}
    Verification:
      description: >-
        A line for each pin of which some copy was not whole, and the counts so far. The last line has `is_complete`, or
        is a failure.
      headers:
        Trailer: {$ref: "#/components/headers/Trailer"}
      content:
        application/json:
          x-itemSchema:
            oneOf:
              - {$ref: "#/components/schemas/VerifiedPin"}
              - {$ref: "#/components/schemas/VerifyCounts"}
              - {$ref: "#/components/schemas/RoundFailure"}
    Leftovers:
      description: A line for each CID, and a last one that marks the end.
      headers:
        Trailer: {$ref: "#/components/headers/Trailer"}
      content:
        application/json:
          x-itemSchema:
            oneOf:
              - {$ref: "#/components/schemas/Leftover"}
              - {$ref: "#/components/schemas/EndOfList"}
    Prometheus:
      description: The text format of Prometheus.
      content:
        text/plain: {}
  schemas:
    Error:
      description: The body of an error.
      type: object
      required: [code, message, outcome]
      properties:
        code: {type: integer, description: The HTTP status.}
        message: {type: string, description: "What failed and why, for a person."}
        outcome: {$ref: "#/components/schemas/Outcome"}
    Outcome:
      description: >-
        `not-done` means that nothing was changed, and so does `no-leader`. `unknown` means that the change may have been
        made. It is harmless to add or remove the same pin again.
      enum: [not-done, no-leader, unknown]
    SearchPage:
      description: One page of the results of a search.
      type: object
      required: [hits, cursor]
      properties:
        hits:
          type: array
          items:
            type: object
            required: [pin, created, holders]
            properties:
              pin: {$ref: "#/components/schemas/Pin"}
              created:
                type: string
                format: date-time
                description: >-
                  The pin's `timestamp`, or a millisecond after the previous pin's `created` if that is later. So it follows
                  the order in which this peer got the pins, and may differ on others. For a name that is
                  older than the pin's last write, it is that name's date.
              other_names: {$ref: "#/components/schemas/OtherNames"}
              holders:
                type: object
                additionalProperties: {type: string}
                description: The names of the peers that are to hold the content, by peer ID.
        cursor: {type: [string, "null"], description: "For the next page, or null on the last one."}
    Pin:
      description: An entry of the pinset.
      type: object
      required: [cid, name, type, mode, max_depth, replication_factor_min, replication_factor_max, allocations,
        user_allocations, timestamp, expire_at, metadata, origins, pin_update, shard_size, reference]
      properties:
        cid: {type: string}
        name: {type: string}
        type:
          enum: [pin, meta-pin, clusterdag-pin, shard-pin]
          description: All but `pin` belong to a sharded file, which only a Go peer makes.
        mode: {enum: [recursive, direct]}
        max_depth: {type: integer, description: "-1 for a recursive pin, and 0 for a direct one."}
        replication_factor_min: {type: integer, description: "The fewest holders, or -1 for all members."}
        replication_factor_max: {type: integer, description: "The most holders, or -1 for all members."}
        allocations:
          type: [array, "null"]
          items: {type: string}
          description: The peer IDs of the holders. It is empty if all members hold the content.
        user_allocations:
          type: [array, "null"]
          items: {type: string}
          description: The holders that the request preferred. The pinset does not keep them.
        timestamp:
          type: string
          format: date-time
          description: When the pin was written. The pinset keeps whole seconds.
        expire_at: {type: string, format: date-time, description: When the pin is removed.}
        replaced: {$ref: "#/components/schemas/Replaced"}
        other_names: {$ref: "#/components/schemas/OtherNames"}
        metadata: {type: [object, "null"], additionalProperties: {type: string}}
        origins:
          type: [array, "null"]
          items: {type: string}
          description: Multiaddrs of IPFS peers that have the content.
        pin_update: {type: [string, "null"], description: The CID of which this pin is a new version.}
        shard_size: {type: integer, description: The size of a shard in bytes.}
        reference: {type: [string, "null"], description: The CID of a related part of a sharded file.}
    NewPin:
      description: >-
        A line of `POST /pins`. Every [Pin](#pin) of the type `pin` is such a line, and so is a line of
        `ipfs-cluster-service state export`.
      type: object
      required: [cid]
      properties:
        cid: {type: string}
        name: {type: string}
        type: {const: pin, description: "With a type, the line replaces all options of its name."}
        mode: {enum: [recursive, direct]}
        replication_factor_min: {type: integer}
        replication_factor_max: {type: integer}
        allocations:
          type: [array, "null"]
          items: {type: string}
          description: Holders to keep, if they can store content.
        user_allocations: {type: [array, "null"], items: {type: string}, description: Members to prefer as holders.}
        expire_at: {type: string, format: date-time}
        metadata: {type: [object, "null"], additionalProperties: {type: string}}
        origins: {type: [array, "null"], items: {type: string}}
        shard_size: {type: integer}
        expected:
          oneOf: [{$ref: "#/components/schemas/Pin"}, {type: "null"}]
          description: >-
            The line is written only if the leader still has exactly this pin. The pin keeps its holders.
            With `is_exact`, null means that the leader must lack the pin.
        is_exact:
          type: boolean
          description: >-
            Write the line as it is, with its type, holders and timestamp. This needs a whole pin and `expected`.
            `raft-node check --merge` uses it. The line is refused without the role `admin`.
    LineResult:
      description: The result of one line of `POST /pins` or `DELETE /pins`.
      type: object
      required: [line, cid, outcome, error]
      properties:
        line: {type: integer, description: "The number of the line, from 1."}
        cid: {description: "The `cid` of the line as it was sent, or null."}
        outcome:
          enum: [done, not-done, no-leader, unknown]
          description: "`done`, or the [Outcome](#outcome) of an error."
        error: {type: string, description: It is empty if the line is done.}
        other_names: {$ref: "#/components/schemas/OtherNames"}
    PinStatus:
      description: What the members do about a CID. The other fields than `peer_map` are those of its [Pin](#pin).
      type: object
      required: [cid, name, allocations, origins, created, metadata, peer_map]
      properties:
        cid: {type: string}
        name: {type: string}
        allocations: {type: [array, "null"], items: {type: string}}
        origins: {type: [array, "null"], items: {type: string}}
        created: {type: string, format: date-time, description: The `timestamp` of the pin.}
        metadata: {type: [object, "null"], additionalProperties: {type: string}}
        size: {type: [integer, "null"], description: "In bytes; null if it is [unknown](status.md#the-status-of-a-pin)."}
        kind: {enum: [file, folder, symlink, other, null], description: What the root is; null if no holder tells it.}
        peer_map:
          type: object
          additionalProperties: {$ref: "#/components/schemas/PeerStatus"}
          description: By the peer ID of the member.
    PeerStatus:
      description: >-
        What one member does about a CID. [The status of a pin](status.md#the-status-of-a-pin) explains the errors.
      type: object
      required: [status, peername, timestamp, error, attempt_count, priority_pin]
      properties:
        status:
          enum: [pinned, pinning, pin_queued, pin_error, unpinned, unpinning, unpin_queued, unpin_error, unexpectedly_unpinned, remote, sharded, cluster_error, undefined]
          description: "`remote` means that other members are the holders."
        peername: {type: string}
        ipfs_peer_id: {type: string, description: The peer ID of its IPFS daemon.}
        ipfs_peer_addresses: {type: array, items: {type: string}, description: The addresses of its IPFS daemon.}
        timestamp: {type: string, format: date-time, description: When the status began.}
        error: {type: string}
        attempt_count: {type: integer, description: How often the member has tried it.}
        priority_pin: {type: boolean, description: Whether the pin is ahead of old and failed pins in the queue.}
    Added:
      description: A file or folder of an upload, or the progress of a file.
      type: object
      required: [name, cid]
      properties:
        name: {type: string, description: The path in the upload.}
        cid: {type: [string, "null"], description: It is null in a line of progress.}
        size: {type: integer, description: "The size of all its blocks in bytes. For a CAR, the length of the file at its root."}
        allocations: {type: array, items: {type: string}, description: The peer IDs of the holders.}
        bytes: {type: integer, description: "How much of the file was read, in a line of progress. For a CAR, the data of all its blocks."}
        replaced: {$ref: "#/components/schemas/Replaced"}
        other_names: {$ref: "#/components/schemas/OtherNames"}
        kept:
          type: array
          items: {type: string}
          description: With `show-replaced`, the fields in which the pin keeps more copies or time than the upload has asked for.
        pin: {$ref: "#/components/schemas/Pin"}
    OtherNames:
      description: The other [names](../guide/names.md) that keep the content. An answer lacks the field if there are none. A search lists at most 16.
      type: array
      items: {type: string}
    Replaced:
      description: With `show-replaced`, the `old` and the `new` value of each option that the request has changed.
      type: object
      additionalProperties:
        type: object
        required: [old, new]
        properties:
          old: {description: It is null if the pin did not have the option.}
          new: {description: It is null if the option is removed.}
    AddFailure:
      description: The last line of an upload that failed after a line of progress.
      type: object
      required: [name, cid, code, message, outcome]
      properties:
        name: {type: string, description: It is empty.}
        cid: {type: "null"}
        code: {type: integer, description: "The HTTP status of the [Error](#error)."}
        message: {type: string}
        outcome: {$ref: "#/components/schemas/Outcome"}
    Progress:
      description: Numbers of pins in one round of a repair, a drain or a rebalance.
      type: object
      required: [total, checked, changed, unfinished, waiting, stuck, without_copy, allocated_elsewhere, reasons,
        changed_bytes, missing_bytes, unsized, shares, warning, is_complete, is_done]
      properties:
        total: {type: integer, description: In the pinset.}
        checked: {type: integer, description: Checked so far.}
        changed: {type: integer, description: "Got other holders, or would get them."}
        unfinished: {type: integer, description: "Are waiting, stuck or both."}
        waiting: {type: integer, description: Have holders that do not store them yet.}
        stuck: {type: integer, description: Cannot finish without the operator.}
        without_copy: {type: integer, description: No holder confirms them. The drained member does not count.}
        allocated_elsewhere: {type: integer, description: "Always 0 here; see [DrainCount](#draincount)."}
        reasons:
          type: object
          additionalProperties: {$ref: "#/components/schemas/Unfinished"}
          description: By the reason why pins are unfinished.
        changed_bytes: {type: integer, description: "The bytes that a rebalance began to move in this round, or would move."}
        missing_bytes: {type: integer, description: The room that the members lack for the stuck pins.}
        unsized: {type: integer, description: "Have no known size, so a rebalance does not move them."}
        shares:
          type: array
          items: {$ref: "#/components/schemas/MemberShare"}
          description: It is empty except in the last line of a rebalance.
        warning: {type: string, description: "For example, that the drained member is a Go peer and still takes pins."}
        is_complete: {type: boolean, description: The round has ended.}
        is_done: {type: boolean, description: "The round has ended, and no further one is needed."}
    MemberShare:
      description: The pinned bytes of one member before and after a round of a rebalance.
      type: object
      required: [id, name, limit_bytes, before_bytes, after_bytes]
      properties:
        id: {type: string}
        name: {type: string}
        limit_bytes: {type: integer, description: Its capacity.}
        before_bytes: {type: integer}
        after_bytes: {type: integer}
    Unfinished:
      description: The pins that are unfinished for the same reason.
      type: object
      required: [count, examples]
      properties:
        count: {type: integer}
        examples:
          type: object
          additionalProperties: {type: string}
          description: Up to three CIDs, each with its status on the holders that lack it.
    DrainCount:
      description: Numbers of pins that the removal of a member would leave without a copy.
      type: object
      required: [total, checked, without_copy, allocated_elsewhere, is_complete]
      properties:
        total: {type: integer, description: In the pinset.}
        checked: {type: integer, description: Checked so far.}
        without_copy: {type: integer, description: No other member confirms them.}
        allocated_elsewhere: {type: integer, description: Those of them of which the member is no holder.}
        is_complete: {type: boolean, description: The count has ended.}
    RoundFailure:
      description: The last line of a round that failed.
      type: object
      required: [error, outcome]
      properties:
        error: {type: string}
        outcome: {$ref: "#/components/schemas/Outcome"}
    VerifyChoice:
      description: The pins to verify.
      type: object
      required: [cids]
      properties:
        cids: {type: array, items: {type: string}}
    VerifiedPin:
      description: A pin of which some copy was not whole.
      type: object
      required: [cid, name, copies]
      properties:
        cid: {type: string}
        name: {type: string}
        copies:
          type: array
          items:
            type: object
            required: [peer, peername, condition, reason]
            properties:
              peer: {type: string, description: The holder. It is empty if the result concerns the whole pin.}
              peername: {type: string}
              condition: {enum: [whole, healed, damaged, missing, not_checked, not_pinned]}
              reason: {type: string}
    VerifyCounts:
      description: What a verification has found so far.
      type: object
      required: [total, checked, whole, healed, damaged, missing, not_checked, not_pinned, is_complete]
      properties:
        total: {type: integer, description: The pins to verify. The parts of a named sharded file add to it.}
        checked: {type: integer, description: The pins that are finished.}
        whole: {type: integer, description: Copies whose blocks were all read.}
        healed: {type: integer, description: "Copies that were damaged or missing, and are whole now."}
        damaged: {type: integer, description: Copies with a missing block or a wrong hash.}
        missing: {type: integer, description: "Copies that a holder does not store, or that have no holder."}
        not_checked: {type: integer, description: "Copies whose holder is down, cannot verify, or could not read them."}
        not_pinned: {type: integer, description: Named CIDs that are not in the pinset.}
        is_complete: {type: boolean}
    LeftoverChoice:
      description: The leftovers that a request concerns. It has exactly one of these fields.
      type: object
      properties:
        cids: {type: array, items: {type: string}}
        all: {const: true}
      minProperties: 1
      maxProperties: 1
    Leftover:
      description: The result for one CID.
      type: object
      required: [cid, outcome, error]
      properties:
        cid: {type: string}
        mode: {enum: [recursive, direct], description: It is absent if the CID is no leftover of this peer.}
        outcome:
          enum: [done, not-done, no-leader, unknown]
          description: "`done`, or the [Outcome](#outcome) of an error."
        error: {type: string}
    EndOfList:
      description: The last line of a whole list.
      type: object
      required: [is_complete]
      properties:
        is_complete: {const: true}
    GarbageCollection:
      description: The result of a garbage collection.
      type: object
      required: [peer_map]
      properties:
        peer_map:
          type: object
          additionalProperties: {$ref: "#/components/schemas/PeerGarbage"}
          description: By the peer ID of the member.
    PeerGarbage:
      description: What the IPFS daemon of one member deleted.
      type: object
      required: [peer, peername, keys]
      properties:
        peer: {type: string}
        peername: {type: string}
        keys:
          description: An entry for each block.
          type: array
          items:
            type: object
            properties:
              key: {type: string, description: The CID of a deleted block.}
              error: {type: string, description: Why a block was not deleted.}
        error: {type: string, description: Why the collection failed or was refused.}
        pins:
          description: Present if the member refused. It lists at most about 1300 of the pins in danger.
          type: array
          items:
            type: object
            required: [cid, reason]
            properties:
              cid: {type: string}
              reason: {type: string}
    Peer:
      description: A member, as it describes itself.
      type: object
      required: [id, peername, addresses, cluster_peers, cluster_peers_addresses, version, commit,
        rpc_protocol_version, error, ipfs]
      properties:
        id: {type: string, description: Its peer ID.}
        peername: {type: string}
        addresses: {type: array, items: {type: string}, description: "Its multiaddrs, which end in its peer ID."}
        cluster_peers: {type: array, items: {type: string}, description: The peer IDs of the members that it knows.}
        cluster_peers_addresses: {type: array, items: {type: string}, description: The multiaddrs of these members.}
        version: {type: string}
        commit: {type: string, description: It is empty for a Python peer.}
        rpc_protocol_version: {type: string}
        error: {type: string, description: Why the member could not be asked. The other fields but `id` are then empty.}
        ipfs:
          description: Its IPFS daemon.
          type: object
          required: [addresses, error]
          properties:
            id: {type: string}
            addresses: {type: array, items: {type: string}}
            error: {type: string, description: Why the daemon could not be asked.}
    NewPeer:
      description: The peer to add. It has exactly one of these fields.
      type: object
      properties:
        peer_multiaddress: {type: string, description: A multiaddr that ends in `/p2p/ID`.}
        peer_id: {type: string, description: The ID of a peer whose address is known.}
      minProperties: 1
      maxProperties: 1
    Version:
      description: The version of a peer.
      type: object
      required: [version]
      properties:
        version: {type: string}
    Leader:
      description: The result of a transfer of leadership.
      type: object
      required: [leader]
      properties:
        leader: {type: string, description: The peer ID of the new leader.}
    Comparison:
      description: The comparison of the pinsets of this peer and one member.
      type: object
      required: [peer, compared, count, error]
      properties:
        peer: {type: string, description: The peer ID of the member.}
        compared:
          type: array
          items: {type: string}
          description: The fields that were compared. A Go peer does not tell all.
        count: {type: integer, description: The number of pins that differ.}
        error: {type: string, description: Why the member could not be compared.}
    Difference:
      description: A pin that differs between this peer and a member.
      type: object
      required: [peer, fields, here, there]
      properties:
        peer: {type: string, description: The peer ID of the member.}
        fields: {type: array, items: {type: string}, description: "The fields that differ, if both have the pin."}
        here: {oneOf: [{$ref: "#/components/schemas/Pin"}, {type: "null"}], description: The pin of this peer.}
        there: {oneOf: [{$ref: "#/components/schemas/Pin"}, {type: "null"}], description: The pin of the member.}
    Overview:
      description: >-
        The state of the cluster. A value that is not known is null. [The status of a cluster](status.md) explains
        it.
      type: object
      required: [id, peername, time, leader, voters, quorum, may_fail, members, pins, copies, writes, problems,
        notes, events]
      properties:
        id: {type: string, description: The peer ID of this peer.}
        peername: {type: string}
        time: {type: string, format: date-time}
        leader:
          description: It is null if there is no leader.
          type: [object, "null"]
          required: [id, name, term, since, reason]
          properties:
            id: {type: string}
            name: {type: string}
            term: {type: integer}
            since: {type: [string, "null"], format: date-time, description: When it was elected.}
            reason: {type: [string, "null"], description: Why it was elected.}
        voters: {type: integer}
        quorum: {type: integer, description: The number of voters that a write needs.}
        may_fail:
          type: integer
          description: How many more voters or relays may fail before writes stop, or -1 if there is no quorum now.
        members: {type: array, items: {$ref: "#/components/schemas/MemberOverview"}}
        unconnected:
          description: The peer IDs of each pair of running members that cannot connect to each other.
          type: array
          items: {type: array, items: {type: string}}
        relayed:
          description: Each pair of members that reach each other only through a relay.
          type: array
          items:
            type: object
            required: [members, relay]
            properties:
              members: {type: array, items: {type: string}, description: "The two peer IDs, sorted."}
              relay: {type: string, description: The peer ID of the member that carries their connection.}
        pins:
          description: The pins of this peer.
          type: object
          required: [total, queued, failed, error, pinning]
          properties:
            total: {type: [integer, "null"], description: In the pinset. It is null while that is inconsistent or still loads.}
            queued: {type: integer, description: Wait to be stored.}
            failed:
              type: integer
              description: Could not be stored or removed. A retried pin also counts as queued or pinning.
            error: {type: string, description: Why the latest one failed.}
            pinning:
              description: At most 10 of the pins that are being stored.
              type: array
              items:
                type: object
                required: [cid, name, blocks]
                properties:
                  cid: {type: string}
                  name: {type: string}
                  blocks: {type: integer, description: Fetched so far.}
        copies:
          description: >-
            The pins of the cluster [by their copies](status.md#is-my-content-safe). The numbers are null before
            the first count.
          type: object
          required: [verdict, reason, complete, too_few, none, unknown, new, age_s, is_stale, certain_copies]
          properties:
            verdict: {enum: [safe, pending, unknown, degraded, missing]}
            reason: {type: string}
            complete: {type: [integer, "null"]}
            too_few: {type: [integer, "null"]}
            none: {type: [integer, "null"]}
            unknown: {type: [integer, "null"]}
            new: {type: [integer, "null"]}
            age_s: {type: [number, "null"], description: The age of the count.}
            is_stale: {type: boolean, description: The next count is overdue.}
            certain_copies:
              type: [integer, "null"]
              description: Each pin that is not new has at least this many copies. It is null without current counts.
            survives_members:
              type: [integer, "null"]
              description: Every pin keeps a copy if any members of this number are lost. It is null if that is not known.
            survives_group:
              type: [boolean, "null"]
              description: Whether every pin has copies in two or more groups. It is null if that is not known.
            survival: {type: string, description: Says in words which losses the content survives. It may be empty.}
            groups: {type: [integer, "null"], description: The number of known groups.}
            in_one_group: {type: [integer, "null"], description: Pins whose copies are all in one group.}
            spreadable: {type: [integer, "null"], description: Pins of which a repair on request would move a copy to another group.}
        writes:
          description: The writes of this peer. Percentiles are of the last minute.
          type: object
          required: [committed, commit_p99_s, fsync_p99_s]
          properties:
            committed: {type: integer, description: Operations since its start.}
            commit_p99_s:
              type: [number, "null"]
              description: The 99th percentile of commits. Only a leader measures it.
            fsync_p99_s: {type: [number, "null"], description: The 99th percentile of writes to the disk.}
        problems: {type: array, items: {type: string}, description: "One sentence each, the most likely cause first."}
        notes:
          type: array
          items: {type: string}
          description: Sentences for people, for example on protections that are off, on uneven use of space, on relays, and on the networks of managed Kubos.
        events:
          description: The latest 20 events of this peer, newest last.
          type: array
          items:
            type: object
            required: [time, level, component, text]
            properties:
              time: {type: string, format: date-time}
              level: {enum: [info, warning, error]}
              component: {type: string}
              text: {type: string}
    MemberOverview:
      description: One member in the [Overview](#overview). A Go member does not tell all values.
      type: object
      required: [id, name, role, is_self, is_reachable, lag_entries, lag_s, disk, ipfs, ipfs_id, leftovers,
        is_draining, clock_offset_s, problem, last_failure, last_failure_s, is_disk_low, disk_free_bytes,
        implementation, version, pinset, checks, repair_after_s, used_bytes, free_bytes, limit_bytes, pinned_bytes,
        unsized_pins, largest_pin_bytes, not_ready, is_disk_slow]
      properties:
        id: {type: string}
        name: {type: string, description: It includes the end of the ID if the name is not known or not unique.}
        role: {enum: [leader, voter, learner, nonvoter], description: A learner becomes a voter when it has caught up.}
        is_self: {type: boolean}
        is_reachable:
          type: boolean
          description: Whether it responds to the leader, or to this peer if the leader does not answer.
        lag_entries: {type: [integer, "null"], description: Log entries that it has not acknowledged.}
        lag_s: {type: [number, "null"], description: The age of the oldest of them.}
        disk: {enum: [ok, full, null], description: "With a full disk, it stores no new entries, or will stop soon."}
        is_disk_low: {type: [boolean, "null"], description: Whether its disk is full or nearly full.}
        is_disk_slow: {type: boolean, description: Whether its disk is known to delay writes.}
        disk_free_bytes: {type: [integer, "null"]}
        implementation: {enum: [python, go, null]}
        version:
          type: [string, "null"]
          description: "For example `0.9.0`, or `1.1.6` for Go. Earlier releases appear as `0.3 or older`."
        pinset:
          description: How the digest of its pinset compares with the others. It is null if the member is not compared.
          type: [object, "null"]
          required: [verdict, differs_from, age_s]
          properties:
            verdict: {enum: [equal, differs], description: A member of the majority counts as equal.}
            differs_from: {type: array, items: {type: string}, description: The IDs of the members with another pinset.}
            age_s: {type: number, description: The time since its latest comparison.}
        checks:
          description: >-
            Its [damaged copies and its scrub](status.md#damaged-copies-and-the-scrub). It is null if the member
            cannot verify its copies.
          type: [object, "null"]
          required: [damaged, healed, without_source, scrub_interval_s, oldest_check_age_s, unchecked]
          properties:
            damaged: {type: integer, description: Copies with a missing or altered block.}
            healed: {type: integer, description: Damaged copies that became whole since its start.}
            without_source:
              description: At most 5 of the pins with a block that no member has.
              type: array
              items:
                type: object
                required: [cid, name]
                properties:
                  cid: {type: string}
                  name: {type: string}
            scrub_interval_s: {type: number, description: It is 0 if the scrub is off.}
            oldest_check_age_s:
              type: [number, "null"]
              description: It is null if the scrub is off, or has not checked every copy yet.
            unchecked: {type: integer, description: "Pins that the scrub could not read, for another reason than damage."}
            stopped:
              description: At most 5 of the pins that are not checked, because the IPFS daemon died twice under their check.
              type: array
              items:
                type: object
                required: [cid, name]
                properties:
                  cid: {type: string}
                  name: {type: string}
            is_rechecking: {type: boolean, description: "A block may be lost, so the member verifies all its copies again."}
        repair_after_s:
          type: [number, "null"]
          description: It is 0 if its automatic repair is off, and null in follower mode.
        used_bytes: {type: [integer, "null"], description: The size of its IPFS repository. It is null for a store or a miscounted size.}
        free_bytes: {type: [integer, "null"], description: "The rest of `Datastore.StorageMax`, or the free space of its store."}
        limit_bytes: {type: [integer, "null"], description: "`Datastore.StorageMax`. It is null for a store, and about 2^63 without a limit."}
        pinned_bytes: {type: [integer, "null"], description: "The sum of the known sizes of its pins. Go, and 0.4 or older, report no sizes."}
        unsized_pins: {type: [integer, "null"], description: The number of its pins whose size it does not know.}
        largest_pin_bytes: {type: [integer, "null"], description: The size of its largest pin.}
        not_ready:
          enum: [loading, no-contact, null]
          description: >-
            It still loads a snapshot, or has not heard from a leader since its start. Its lag is null then. Members
            that run Go, or 0.4 or older, do not report this.
        ipfs: {enum: [ok, none, down, full, null], description: "The state of its IPFS daemon, up to 15 s old."}
        ipfs_id: {type: [string, "null"], description: The peer ID of its IPFS daemon.}
        leftovers: {type: [integer, "null"]}
        is_draining: {type: [boolean, "null"]}
        clock_offset_s:
          type: [number, "null"]
          description: How far its clock is ahead. It is null unless the clock is known to be off.
        problem: {type: string, description: Its current problem.}
        last_failure:
          type: string
          description: The latest failure that the leader noticed, even if the member works again.
        last_failure_s: {type: [number, "null"], description: How long ago that was.}
    Usage:
      description: What uses the space of the cluster.
      type: object
      required: [members, total, largest, notes]
      properties:
        members:
          type: array
          items: {$ref: "#/components/schemas/MemberUsage"}
          description: The members that store content.
        total:
          $ref: "#/components/schemas/Space"
          description: Members that share an IPFS daemon count once.
        largest:
          type: array
          description: "The ten largest pins of known size, the largest first."
          items:
            type: object
            required: [cid, name, size_bytes]
            properties:
              cid: {type: string}
              name: {type: string}
              size_bytes: {type: integer, description: The size of one copy.}
        notes: {type: array, items: {type: string}, description: "Sentences for people about what is not known, and why."}
    Space:
      description: The space for content. A number that is not known is null.
      type: object
      required: [limit_bytes, used_bytes, pinned_bytes, other_bytes, free_bytes, unsized_pins, is_unlimited, at_least]
      properties: &space
        limit_bytes: {type: [integer, "null"], description: "`Datastore.StorageMax`. It is also null for a store, and if `is_unlimited`."}
        used_bytes: {type: [integer, "null"], description: The size of the IPFS repository.}
        pinned_bytes:
          type: [integer, "null"]
          description: The sum of the known sizes of the copies. It can exceed `used_bytes` if pins share blocks.
        other_bytes:
          type: [integer, "null"]
          description: "An estimate of the rest: garbage, the operator's own pins, and the copies of unknown size."
        free_bytes: {type: [integer, "null"]}
        unsized_pins: {type: [integer, "null"], description: The number of copies whose size is not known.}
        is_unlimited: {type: boolean, description: A Kubo has no limit.}
        at_least:
          type: array
          items: {type: string}
          description: "The names of the fields that are lower bounds, because a part of their sum is not known."
    MemberUsage:
      description: The [Space](#space) of one member.
      type: object
      required: [id, name, limit_bytes, used_bytes, pinned_bytes, other_bytes, free_bytes, unsized_pins, is_unlimited, at_least]
      properties:
        <<: *space
        id: {type: string}
        name: {type: string}
    RaftStatus:
      description: The cluster as the Raft server of this peer sees it.
      type: object
      required: [id, cluster_id, peername, role, standing, has_lost_state, term, leader, transfer_target,
        last_leader_contact_s, commit_index, applied_index, durable_index, first_index, last_index, snapshot_index,
        configuration_index, configuration_committed, quorum, voters_connected, disk_full, members, pins, digest,
        state_error, ipfs_peers, ipfs_error, queued_pins, failed_pins, pin_error, search_error, tasks]
      properties:
        id: {type: string}
        cluster_id: {type: [string, "null"], description: It is null until a Python peer has led the cluster.}
        peername: {type: string}
        role: {enum: [Leader, Follower, Candidate]}
        standing:
          enum: [voter, nonvoter, staging, removed, waiting, catching-up, not-a-member]
          description: >-
            The suffrage of a member. A `waiting` peer has no log. One that is `catching-up` has a leader, but has not
            read its own addition yet.
        has_lost_state: {type: boolean, description: "This peer was a member, and its Raft data is gone."}
        term: {type: integer}
        leader: {type: [string, "null"], description: The peer ID of the leader.}
        transfer_target: {type: [string, "null"], description: The member to which leadership is being transferred.}
        last_leader_contact_s: {type: [number, "null"]}
        commit_index: {type: integer}
        applied_index: {type: integer}
        durable_index: {type: integer, description: The latest entry that is on disk.}
        first_index: {type: integer, description: The oldest entry in the log.}
        last_index: {type: integer}
        snapshot_index: {type: integer, description: The latest entry that the newest snapshot covers.}
        configuration_index: {type: integer, description: The entry with the latest list of members.}
        configuration_committed: {type: boolean}
        quorum: {type: integer}
        voters_connected: {type: integer, description: "This peer counts, too."}
        disk_full: {type: boolean}
        members: {type: array, items: {$ref: "#/components/schemas/RaftMember"}}
        pins: {type: [integer, "null"], description: The size of the pinset. It is null if the state is inconsistent.}
        digest: {type: [string, "null"], description: "It is null without `digest=true`, and before the first write."}
        state_error: {type: string, description: "Why the pinset cannot be read: it is inconsistent, or still loads."}
        ipfs_peers:
          type: [array, "null"]
          items: {type: string}
          description: The members that have an IPFS daemon. It is null until that is known.
        ipfs_error: {type: string, description: Why the IPFS daemon of this peer cannot be used.}
        queued_pins: {type: integer, description: Pins that wait to be stored by this peer.}
        failed_pins: {type: integer, description: Pins that this peer could not store or remove.}
        pin_error: {type: string, description: Why the latest of them failed.}
        search_error: {type: string, description: Why this peer refuses searches for now. It is empty if it answers them.}
        tasks: {type: array, items: {$ref: "#/components/schemas/BackgroundTask"}}
    BackgroundTask:
      description: One [background task](../guide/monitor.md#background-tasks) of this peer.
      type: object
      required: [name, state, last_success_s, queue_length, failures, consecutive_failures, last_error, last_error_s]
      properties:
        name: {type: string}
        state: {enum: [ok, retrying, failing]}
        last_success_s: {type: [number, "null"], description: How long ago it last succeeded.}
        queue_length: {type: [integer, "null"], description: Its unfinished items. It is null without a queue.}
        failures: {type: integer, description: Its failed attempts since the start of this peer.}
        consecutive_failures: {type: integer}
        last_error: {type: string, description: "Its latest error, even if it works again."}
        last_error_s: {type: [number, "null"], description: How long ago that was.}
    RaftMember:
      description: >-
        One member in the [RaftStatus](#raftstatus). Only a leader knows `match_index` and the fields about lag, calls
        and snapshots.
      type: object
      required: [id, suffrage, is_self, is_leader, is_connected, last_error, last_contact_s, last_failure,
        last_failure_s, match_index, lag_entries, lag_bytes, lag_s, inflight_calls, inflight_bytes, mode,
        snapshot_bytes_sent, snapshot_bytes_total, is_loading]
      properties:
        id: {type: string}
        suffrage: {enum: [voter, nonvoter, staging], description: A `staging` member is a learner.}
        is_self: {type: boolean}
        is_leader: {type: boolean}
        is_connected: {type: boolean}
        last_error: {type: string, description: Its current problem.}
        last_contact_s: {type: [number, "null"]}
        last_failure: {type: string, description: "Its latest failure, even if it has recovered."}
        last_failure_s: {type: [number, "null"], description: How long ago that was.}
        match_index: {type: [integer, "null"], description: The latest entry that it is known to have.}
        lag_entries: {type: [integer, "null"], description: Entries that it has not acknowledged.}
        lag_bytes: {type: [integer, "null"], description: Their size.}
        lag_s: {type: [number, "null"], description: The age of the oldest of them.}
        inflight_calls: {type: [integer, "null"]}
        inflight_bytes: {type: [integer, "null"]}
        mode: {enum: [probe, replicate, snapshot, backing-off, null], description: How the leader sends entries to it.}
        snapshot_bytes_sent: {type: integer}
        snapshot_bytes_total: {type: integer, description: "The size of the snapshot that is being sent to it, or 0."}
        is_loading: {type: [boolean, "null"], description: Whether it still loads a snapshot. A follower knows that only of itself.}
    PinAdded:
      description: A pin was committed. It may replace an earlier pin of its CID.
      type: object
      required: [event, data]
      properties:
        event: {const: pin_added}
        data: {$ref: "#/components/schemas/Pin"}
    PinRemoved:
      description: The removal of a pin was committed.
      type: object
      required: [event, data]
      properties:
        event: {const: pin_removed}
        data:
          type: object
          required: [cid]
          properties:
            cid: {type: string}
    StatusChanged:
      description: The members report a new status for a CID. A status that lasts only briefly may have no event.
      type: object
      required: [event, data]
      properties:
        event: {const: status_changed}
        data:
          type: object
          required: [cid, name, peer_map]
          properties:
            cid: {type: string}
            name: {type: string}
            peer_map:
              description: By the peer ID of the member.
              type: object
              additionalProperties: {$ref: "#/components/schemas/ShortPeerStatus"}
    MembersChanged:
      description: The cluster has these members now.
      type: object
      required: [event, data]
      properties:
        event: {const: members_changed}
        data:
          type: object
          required: [peer_ids]
          properties:
            peer_ids: {type: array, items: {type: string}}
            names: {type: object, additionalProperties: {type: string}, description: By the peer ID of the member.}
    LeaderChanged:
      description: This peer knows a new leader, or none.
      type: object
      required: [event, data]
      properties:
        event: {const: leader_changed}
        data:
          type: object
          required: [peer_id]
          properties:
            peer_id: {type: [string, "null"]}
            name: {type: string, description: It is empty without a leader.}
    EventsMissed:
      description: Events were lost. A client that keeps a copy of the pins must read them again.
      type: object
      required: [event, data]
      properties:
        event: {const: events_missed}
        data:
          type: object
          required: [reason]
          properties:
            reason: {type: string}
    ShortPeerStatus:
      description: The fields of a [PeerStatus](#peerstatus) that an event has.
      type: object
      required: [status, peername, error, attempt_count, ipfs_peer_id]
      properties:
        status: {type: string}
        peername: {type: string}
        error: {type: string}
        attempt_count: {type: integer}
        ipfs_peer_id: {type: string, description: It is empty if it is not known.}
    History:
      description: Samples of the writes of this peer.
      type: object
      required: [window_s, interval_s, samples]
      properties:
        window_s: {type: number, description: How long a sample is kept.}
        interval_s: {type: number, description: The time between two samples.}
        samples:
          description: The oldest first. A value that was not measured is null.
          type: array
          items:
            type: object
            required: [time, age_s, commits_per_s, commit_p99_s, fsync_p99_s]
            properties:
              time: {type: string, format: date-time, description: By the clock of this peer.}
              age_s: {type: number, description: It does not depend on any wall clock.}
              commits_per_s:
                type: [number, "null"]
                description: The rate of applied operations since the sample before.
              commit_p99_s: {type: [number, "null"], description: "As in the [Overview](#overview)."}
              fsync_p99_s: {type: [number, "null"], description: "As in the [Overview](#overview)."}
    Readiness:
      description: Whether a peer is ready, and why not.
      type: object
      required: [ready]
      properties:
        ready: {type: boolean}
        reason: {enum: [not-a-member, disk-full, no-quorum, no-leader, catching-up, no-ipfs, draining, restoring]}
        message: {type: string, description: One sentence for the operator.}
    ConnectionGraph:
      description: Connections between peers. Each key is a peer ID.
      type: object
      required: [cluster_id, id_to_peername, cluster_links, cluster_trust_links, cluster_to_ipfs, ipfs_links]
      properties:
        cluster_id: {type: string, description: The peer ID of this peer.}
        id_to_peername: {type: object, additionalProperties: {type: string}, description: The name of each member.}
        cluster_links:
          type: object
          additionalProperties: {type: array, items: {type: string}}
          description: The members that each member reaches.
        cluster_trust_links:
          type: object
          additionalProperties: {type: boolean}
          description: It is true for each member.
        cluster_to_ipfs:
          type: object
          additionalProperties: {type: string}
          description: The IPFS daemon of each member.
        ipfs_links:
          type: object
          additionalProperties: {type: array, items: {type: string}}
          description: The IPFS peers to which each of these daemons is connected.
    Metric:
      description: A value that a member published about itself.
      type: object
      required: [name, peer, value, expire, received_at, valid, weight, partitionable]
      properties:
        name: {type: string}
        peer: {type: string, description: The peer ID of the member.}
        value: {type: string}
        expire: {type: integer, description: "When it expires, in nanoseconds since 1970."}
        received_at: {type: integer, description: "When this peer received it, in nanoseconds since 1970."}
        valid: {const: true}
        weight: {type: integer, description: A member with a higher weight is preferred as a holder.}
        partitionable: {type: boolean, description: Whether members with the same value form a group.}
        triggered_at:
          type: string
          format: date-time
          description: When this peer noticed that it had expired. Only an alert has this field.
    Token:
      description: "A token for the header `Authorization: Bearer TOKEN`."
      type: object
      required: [token]
      properties:
        token: {type: string, description: A JSON Web Token with the name of the user.}
        expire_at: {type: string, description: The time at which the token expires. Absent if it never does.}
