"""Reads lists of pins in the forms that programs print and that people save.

``reader.PinList`` is the entry point. ``text`` decodes the file. ``lines``, ``json_values`` with
``json_pins``, and ``sheets`` each turn one family of forms into ``records``. ``targets`` and ``times``
read single values. Nothing here opens a connection.
"""
