"""Calls and serves the methods of members, with the RPC of IPFS Cluster (go-libp2p-gorpc).

A method is declared as a ``RemoteMethod``, with its name, codecs and limits. A caller uses its ``call`` or
``stream``. A component serves it with its ``handler`` or ``stream_handler``, and ``node.member`` collects
the handlers. ``node.consensus.policy`` decides which peer may call which method.

- ``remote_method``, ``codecs``: how a method is declared.
- ``methods``: most declarations. The others are beside their messages.
- ``asking``: asks several members at once.
- ``errors``, ``error_codes``: how a call fails, and how the type of an error reaches the caller.
- ``causes``: decodes the error texts of Kubo and of members.
- ``client``, ``server``, ``streaming``: carry encoded messages, within the ``limits``.
- ``wire``, ``objects``, ``iteration``: gorpc's headers, and the reading of streams.
- ``blocks``, ``peer_description``, ``peer_report``, ``pin_status``, ``statuses``, ``unusual``, ``verify``:
  messages.
- ``services``: a deprecated import path.

Invariants:

1. The bytes of a released method never change. Readers ignore unknown fields.
2. A failed call raises an ``RpcError``. ``CallNotSent`` means that the member did not get the request.
3. ``MethodMissing`` means that the member said so. No other failure lets a caller use a weaker method.
4. The cache of missing methods may be stale after an upgrade, so no safety check depends on it.
5. Every message, wait and number of concurrent calls has a limit.
"""
